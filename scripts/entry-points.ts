/** The entry points that package.json exports, with wildcards expanded. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

export interface EntryPoint {
  /** The import specifier, such as `holdfast/engines/redis`. */
  readonly name: string;
  /** The module's path below `src` and `dist`, with forward slashes and no extension. */
  readonly module: string;
}

type Exports = Record<string, string | { import: { default: string } } | { default: string }>;

export function entryPoints(root: string = join(import.meta.dirname, "..")): EntryPoint[] {
  const manifest = readFileSync(join(root, "package.json"), "utf8");
  return Object.entries((JSON.parse(manifest) as { exports: Exports }).exports).flatMap(([key, target]) => {
    if (typeof target === "string") return [];
    const name = `holdfast${key.slice(1)}`;
    const module = ("import" in target ? target.import : target).default.replace(/^\.\/dist\/|\.js$/g, "");
    if (!name.includes("*")) return [{ name, module }];
    return readdirSync(join(root, "src", module.split("*")[0] ?? ""), { withFileTypes: true })
      .filter((entry) => entry.isDirectory())
      .map((folder) => ({ name: name.replace("*", folder.name), module: module.replace("*", folder.name) }));
  });
}
