/** Other versions of database drivers, mainly for `*-long.test.ts` files. Each version is installed on first use. */
import module, { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { installPackage } from "../../servers/npm.ts";

/** The options of a test that uses `driverEnvironment` or `useDriverVersion`. */
export const NEEDS_REDIRECTION = {
  skip: module.registerHooks === undefined && "redirecting a driver requires Node.js 22.15",
};

/** Loads one version of a driver. `specifier` may have a subpath, such as `mysql2/promise`. */
export async function loadDriverVersion(specifier: string, version: string) {
  const [name = specifier] = specifier.split("/");
  return createRequire(join(await installPackage(name, version), "package.json"))(specifier);
}

/** Environment variables that make a Node process, and its children, resolve `name` to this version. */
export async function driverEnvironment(name: string, version: string) {
  return withImport(await redirection(name, version));
}

/** Makes this process and its children resolve `name` to this version. Call it before the first import of the driver. */
export async function useDriverVersion(name: string, version: string) {
  const url = await redirection(name, version);
  Object.assign(process.env, withImport(url));
  await import(url);
}

function withImport(url: string) {
  return { NODE_OPTIONS: `${process.env["NODE_OPTIONS"] ?? ""} --import=${url}` };
}

async function redirection(name: string, version: string) {
  const parent = pathToFileURL(join(await installPackage(name, version), "package.json")).href;
  return new URL(`redirect-driver.ts?${new URLSearchParams({ name, parent }).toString()}`, import.meta.url).href;
}
