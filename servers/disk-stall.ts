/** A disk that stops accepting one server's writes to InnoDB's redo log; see diskstall.c. */
import { execFile } from "node:child_process";
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { requireFacility } from "./facilities.ts";
import { requireProgram } from "./programs.ts";

const run = promisify(execFile);
const SOURCE = join(import.meta.dirname, "diskstall.c");

export interface DiskStall {
  /** To be added to the environment of the process. */
  readonly env: Readonly<Record<string, string>>;
  begin(): Promise<void>;
  end(): Promise<void>;
}

/** Compiles the shim into `directory`. Requires 64-bit Linux with glibc, and installs gcc if permitted. */
export async function createDiskStall(directory: string): Promise<DiskStall> {
  requireFacility("linux");
  const [library, file] = [join(directory, "diskstall.so"), join(directory, "stalled")];
  const gcc = await requireProgram("gcc", { debian: ["gcc", "libc6-dev"] });
  await run(gcc, ["-O1", "-shared", "-fPIC", "-o", library, SOURCE]);
  return {
    env: { LD_PRELOAD: library, DISKSTALL_FILE: file },
    begin: () => writeFile(file, ""),
    end: () => rm(file, { force: true }),
  };
}
