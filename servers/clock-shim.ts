/** An adjustable wall clock for one server process; see clockshim.c. */
import { execFile } from "node:child_process";
import { existsSync, statSync } from "node:fs";
import { copyFile, mkdir, rename, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { requireFacility } from "./facilities.ts";
import { requireProgram } from "./programs.ts";

const run = promisify(execFile);
const SOURCE = fileURLToPath(new URL("clockshim.c", import.meta.url));
const CACHE = fileURLToPath(new URL("../node_modules/.cache", import.meta.url));
const COMPILED = join(CACHE, "clockshim.so");

export interface ClockShim {
  /** To be added to the environment of the process. */
  readonly env: Readonly<Record<string, string>>;
  /** Sets the offset of the process's wall clock, with immediate effect. A negative offset is in the past. */
  setOffset(offsetMs: number): Promise<void>;
}

/**
 * Copies the shim into `directory`. The first call compiles it (about 0.1 s). Requires Linux with glibc, and installs
 * gcc if permitted.
 */
export async function createClockShim(directory: string): Promise<ClockShim> {
  requireFacility("linux");
  if (!isCompiled()) await compile(`${COMPILED}.${basename(directory)}`);
  // Copied, because the server may run as a user who cannot read the project's directories.
  const library = join(directory, "clockshim.so");
  await copyFile(COMPILED, library);
  const file = join(directory, "clock-offset");
  await write(file, 0);
  return {
    env: { LD_PRELOAD: library, CLOCKSHIM_FILE: file },
    setOffset: (offsetMs) => write(file, offsetMs),
  };
}

function isCompiled(): boolean {
  return existsSync(COMPILED) && statSync(COMPILED).mtimeMs > statSync(SOURCE).mtimeMs;
}

/** Renamed once complete, because other processes may be compiling it concurrently. */
async function compile(library: string): Promise<void> {
  await mkdir(CACHE, { recursive: true });
  const gcc = await requireProgram("gcc", { debian: ["gcc", "libc6-dev"] });
  await run(gcc, ["-O1", "-shared", "-fPIC", "-o", library, SOURCE, "-ldl", "-lpthread"]);
  await rename(library, COMPILED);
}

/** One 8-byte write in place, because the process has the file mapped. */
async function write(file: string, offsetMs: number): Promise<void> {
  const bytes = Buffer.alloc(8);
  bytes.writeBigInt64LE(BigInt(Math.round(offsetMs * 1e6)));
  await writeFile(file, bytes, { flag: existsSync(file) ? "r+" : "w" });
}
