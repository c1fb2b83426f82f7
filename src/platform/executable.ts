/** Finds a program as execvp(3) does, or on Windows as cmd.exe does. */
import { accessSync, closeSync, constants, lstatSync, openSync, readSync, statSync } from "node:fs";
import { extname, resolve } from "node:path";

/** What execvp searches when PATH is not set. */
export const DEFAULT_PATH = "/usr/bin:/bin";
const DEFAULT_PATHEXT = ".COM;.EXE;.BAT;.CMD";
const HEADER_BYTES = 256;

export interface Executable {
  readonly path: string;
  /** Why the file cannot be executed. */
  readonly problem?: string;
}

/** Returns the first executable match, otherwise the first match that has a problem, otherwise undefined. */
export function findExecutable(name: string, environment: NodeJS.ProcessEnv): Executable | undefined {
  const candidates = process.platform === "win32" ? windowsCandidates : posixCandidates;
  let unusable: Executable | undefined;
  for (const path of candidates(name, environment)) {
    const found = examine(path);
    if (found !== undefined && found.problem === undefined) return found;
    unusable ??= found;
  }
  return unusable;
}

/** Whether `name` includes a directory, in which case PATH is not searched. */
export function isPath(name: string): boolean {
  return process.platform === "win32" ? /[/\\:]/.test(name) : name.includes("/");
}

function posixCandidates(name: string, { PATH = DEFAULT_PATH }: NodeJS.ProcessEnv): string[] {
  return isPath(name) ? [name] : PATH.split(":").map((directory) => `${directory || "."}/${name}`);
}

function windowsCandidates(name: string, environment: NodeJS.ProcessEnv): string[] {
  const { PATH = "", PATHEXT, NoDefaultCurrentDirectoryInExePath: skipsCurrent } = environment;
  const listed = (PATH.match(/(?:"[^"]*"|[^;])+/g) ?? []).map((entry) => entry.replaceAll('"', ""));
  const directories = isPath(name) ? ["."] : [...(skipsCurrent === undefined ? ["."] : []), ...listed];
  const extensions = ["", ...(PATHEXT || DEFAULT_PATHEXT).toLowerCase().split(";")];
  return directories.flatMap((directory) => extensions.map((extension) => resolve(directory, name + extension)));
}

function examine(path: string): Executable | undefined {
  const isWindows = process.platform === "win32";
  try {
    // stat fails on the execution aliases of Microsoft Store applications.
    if (isWindows ? lstatSync(path).isDirectory() : !statSync(path).isFile()) {
      return { path, problem: "not a regular file" };
    }
    if (!isWindows) accessSync(path, constants.X_OK);
    if (!isWindows || /^\.(com|exe|bat|cmd)$/i.test(extname(path))) return { path };
    return { path, problem: "not an .exe, .com, .cmd or .bat file. Put its interpreter first." };
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EACCES" ? { path, problem: "permission denied" } : undefined;
  }
}

/** The program on a script's `#!` line; "" for a text file without one; undefined for a binary or unreadable file. */
export function interpreterOf(path: string): string | undefined {
  const header = Buffer.alloc(HEADER_BYTES);
  let file: number | undefined;
  try {
    file = openSync(path, "r");
    const text = header.toString("utf8", 0, readSync(file, header));
    return /^#![ \t]*([^ \t\n]+)/.exec(text)?.[1] ?? (text.includes("\0") ? undefined : "");
  } catch {
    return undefined;
  } finally {
    if (file !== undefined) closeSync(file);
  }
}
