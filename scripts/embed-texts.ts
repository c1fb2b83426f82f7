/** SQL, Lua and shell scripts are files of their own in the source. In the package they are part of the JavaScript. */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";

/** The one way in which the source reads such a file; `test/project/architecture.test.ts` finds others. */
const TEXT_FILE = /readFileSync\(\s*new URL\("(\.[\w./-]+)", import\.meta\.url\),\s*"utf8",?\s*\)/g;
const ONLY_IMPORT = /^import \{ readFileSync \} from "node:fs";\r?\n/m;

function literal(text: string): string {
  return `\`${text.replace(/[\\`]|\$\{/g, "\\$&")}\``;
}

/**
 * Removes the comment lines and indentation of a Lua script, which are a third of its size. The fallback of
 * `holdfast/redlock` sends whole scripts with every call. The code, the line numbers in the server's errors and the
 * `-- include:` directives stay the same.
 */
function withoutComments(lua: string, file: string): string {
  const code = lua.replaceAll(/^[ \t]*--(?! include: |\[=*\[).*|^[ \t]+/gm, "");
  if (/\[=*\[|\\z?\r?$/m.test(code)) throw new Error(`${file} must not contain multi-line strings or comments`);
  return code;
}

/** Returns what the package embeds for `file`, a path inside `source`. */
function textOf(source: string, file: string): string {
  const text = readFileSync(join(source, file), "utf8");
  return /^(engines|clients)[/\\].*\.lua$/.test(file) ? withoutComments(text, file) : text;
}

/** Replaces every such call in the JavaScript of `compiled`, whose source is in `source`. */
export function embedTexts(source: string, compiled: string): void {
  for (const name of globSync("**/*.js", { cwd: compiled })) {
    const path = join(compiled, name);
    const code = readFileSync(path, "utf8");
    const changed = code.replaceAll(TEXT_FILE, (_, file: string) => literal(textOf(source, join(dirname(name), file))));
    if (changed === code) continue;
    const withoutImport = changed.replace(ONLY_IMPORT, "");
    writeFileSync(path, withoutImport.includes("readFileSync(") ? changed : withoutImport);
  }
}
