/**
 * Loads drivers and third-party engines from the current directory's project, which a global installation cannot see.
 */
import { existsSync, lstatSync, statSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { setDriverFallback } from "../runtime/driver.ts";
import { quoted } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { redactArgument } from "./secrets.ts";

const WORLD_WRITABLE = 0o002;

function projectRequire(): NodeJS.Require {
  return createRequire(join(process.cwd(), "package.json"));
}

/** Throws if the search would pass through a directory such as /tmp/node_modules that another user created. */
function resolveInProject(name: string): string {
  const path = projectRequire().resolve(name);
  for (const directory of projectRequire().resolve.paths(name) ?? []) {
    const owner = existsSync(directory) ? lstatSync(directory).uid : 0;
    if (owner !== 0 && owner !== process.getuid?.() && statSync(dirname(directory)).mode & WORLD_WRITABLE) {
      throw new Error(`${directory} belongs to another user and is in a world-writable directory`);
    }
    if (path.startsWith(join(directory, "/"))) break;
  }
  return path;
}

export function useProjectDrivers(): void {
  setDriverFallback({
    load(name) {
      const module = projectRequire()(resolveInProject(name)) as object;
      return { default: module, ...module };
    },
    installAdvice: (name) =>
      `Run 'npm install ${name}' in the current project, or 'npm install -g ${name}' if holdfast is installed globally.`,
  });
}

/**
 * `--import`: a file, a package of the current project, or a package installed next to holdfast. Rejects with `Failure`
 * 78.
 */
export async function importModule(specifier: string): Promise<void> {
  try {
    // The bundler turns a literal import() into require(), which cannot load a module that uses top-level await.
    // oxlint-disable-next-line typescript/no-implied-eval
    const load = new Function("url", "return import(url)") as (url: string) => Promise<unknown>;
    await load(locate(specifier));
  } catch (error) {
    const [reason] = (error instanceof Error ? error.message : String(error)).split("\n");
    const shown = redactArgument(specifier) === specifier ? reason : "it must be a file or a package";
    throw new Failure(EXIT.config, `cannot import ${quoted(specifier)}: ${shown}`);
  }
}

function locate(specifier: string): string {
  const isFile = specifier.startsWith(".") || (/\.[cm]?[jt]s$/.test(specifier) && existsSync(specifier));
  try {
    return pathToFileURL(isFile ? projectRequire().resolve(resolve(specifier)) : resolveInProject(specifier)).href;
  } catch (error) {
    if (isFile) throw error;
    return specifier;
  }
}
