/** Finds the programs and files that tests need, and installs them where that is possible. */
import { execFile } from "node:child_process";
import { accessSync, constants, globSync, rmSync, statSync } from "node:fs";
import { delimiter, join } from "node:path";
import { promisify } from "node:util";
import { cachedDirectory } from "./cache.ts";
import { canInstallDebianPackages, installDebianPackages } from "./debian-packages.ts";
import { UnavailableError } from "./unavailable.ts";

const run = promisify(execFile);

const HOMEBREW = [process.env["HOMEBREW_PREFIX"] ?? "/opt/homebrew", "/usr/local"];
const PREFIXES = [...HOMEBREW, "/opt/local", "/usr", ""];
const EXTENSION = process.platform === "win32" ? ".exe" : "";

/** Where to look for a program or file, and how to install it. */
export interface Source {
  /** The name shown in messages, such as "PostgreSQL". Defaults to the file name. */
  readonly what?: string;
  /** Additional directories, as glob patterns. The highest version is preferred. */
  readonly directories?: readonly string[];
  /** Rejects a file that has the right name but is another product, such as MariaDB's `mysqld`. */
  readonly accept?: (path: string) => boolean;
  /** Debian packages, installed when running as root. */
  readonly debian?: readonly string[];
  /** A Homebrew formula. Its keg is searched; it is never installed automatically. */
  readonly brew?: string;
  /** A conda-forge package, installed into `.runtimes` when micromamba, mamba or conda is available. */
  readonly conda?: string;
}

/** Returns the path of an executable on PATH or in a usual location. Names listed in `HOLDFAST_WITHOUT` are treated as missing. */
export function findProgram(name: string, source: Source = {}): string | undefined {
  if (isExcluded(name)) return undefined;
  const directories = [
    ...(process.env["PATH"] ?? "").split(delimiter).filter((directory) => directory !== ""),
    ...expand([...(source.directories ?? []), ...kegs(source, "{bin,sbin}")]),
    ...PREFIXES.flatMap((prefix) => [`${prefix}/bin`, `${prefix}/sbin`]),
  ];
  return directories
    .map((directory) => join(directory, name + EXTENSION))
    .find((path) => isExecutable(path) && (source.accept?.(path) ?? true));
}

/** Returns the path of an executable, installing it if necessary. Rejects with `UnavailableError` if it cannot be installed here. */
export async function requireProgram(name: string, source: Source = {}): Promise<string> {
  return await obtain(name, source, (from) => findProgram(name, from));
}

/** Like `requireProgram`, for a library or directory that matches `pattern` in `source.directories` or in the Homebrew keg. */
export async function requireFile(pattern: string, source: Source): Promise<string> {
  return await obtain(pattern, source, (from) => {
    const directories = [...(from.directories ?? []), ...kegs(from, "{lib,libexec}")];
    return expand(directories.map((directory) => `${directory}/${pattern}`)).find(
      (path) => from.accept?.(path) ?? true,
    );
  });
}

export function findCondaManager(): string | undefined {
  return findProgram("micromamba") ?? findProgram("mamba") ?? findProgram("conda");
}

/**
 * Returns the directory of an environment with a conda-forge package, in the version that was newest when `.runtimes`
 * received it. Rejects with `UnavailableError` without a package manager.
 */
export async function condaEnvironment(name: string): Promise<string> {
  const manager = findCondaManager();
  if (manager === undefined) throw new UnavailableError(name, "Install micromamba, which fetches it from conda-forge.");
  return await cachedDirectory(`conda-${name}`, async (directory) => {
    // Test files install at the same time. In a shared cache, micromamba rewrites the index while another process reads it.
    const packageCache = `${directory}-packages`;
    const args = ["create", "-y", "-q", "-p", directory, "--override-channels", "-c", "conda-forge", name];
    try {
      await run(manager, args, { env: { ...process.env, CONDA_PKGS_DIRS: packageCache } });
    } finally {
      rmSync(packageCache, { recursive: true, force: true });
    }
  });
}

async function obtain(name: string, source: Source, find: (source: Source) => string | undefined): Promise<string> {
  const { what = name, debian, conda } = source;
  if (isExcluded(name)) throw new UnavailableError(what, `HOLDFAST_WITHOUT excludes it. ${advice(source)}`);
  let path = find(source);
  if (path !== undefined) return path;
  if (debian !== undefined && canInstallDebianPackages()) {
    await installDebianPackages(debian);
    path = find(source);
  } else if (conda !== undefined && findCondaManager() !== undefined) {
    path = find({ ...source, directories: [`${await condaEnvironment(conda)}/{bin,lib,Library/bin}`] });
  } else {
    throw new UnavailableError(what, advice(source));
  }
  if (path === undefined) throw new Error(`${what} was installed, but ${name} was not found.`);
  return path;
}

function advice({ debian, brew, conda }: Source): string {
  const commands = [
    debian && `"sudo apt-get install ${debian.join(" ")}"`,
    brew && `"brew install ${brew}"`,
    conda && `"micromamba install -c conda-forge ${conda}"`,
  ].filter((command) => command !== undefined);
  return commands.length === 0 ? "Install it and add it to PATH." : `Install it with ${commands.join(" or ")}.`;
}

function kegs({ brew }: Source, folders: string): string[] {
  return brew === undefined ? [] : HOMEBREW.map((prefix) => `${prefix}/opt/${brew.split("@")[0]}{,@*}/${folders}`);
}

function expand(patterns: readonly string[]): string[] {
  return patterns.flatMap((pattern) => globSync(pattern).sort((a, b) => b.localeCompare(a, "en", { numeric: true })));
}

function isExcluded(name: string): boolean {
  return process.env["HOLDFAST_WITHOUT"]?.split(",").includes(name) ?? false;
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
