/** Builds and packs the package as `npm publish` would. */
import { execFile } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { temporaryDirectory } from "../servers/exit-cleanup.ts";
import { npmCommand } from "../servers/npm.ts";

/** Returns the path of the tarball, which is removed when this process exits. Undefined if the build fails. */
export async function packTarball(cwd: string = "."): Promise<string | undefined> {
  const { path } = await temporaryDirectory("tarball");
  try {
    // If the user's configuration disables scripts, npm would pack a missing or outdated build.
    const args = ["pack", "--ignore-scripts=false", "--loglevel=error", "--pack-destination", path];
    await promisify(execFile)(...npmCommand(args), { cwd });
  } catch (error) {
    // The compiler reports on standard output, which the message lacks.
    const { stdout = "", message } = error as Error & { stdout?: string };
    console.error(`${stdout}${message}`);
    return undefined;
  }
  return join(path, ...readdirSync(path));
}
