/** `npm run package`: checks the types and the manifest of the tarball. `npm run check` provides one that it has packed. */
import { spawnSync } from "node:child_process";
import { packTarball } from "./pack.ts";

const tarball = process.env["HOLDFAST_TARBALL"] ?? (await packTarball());
if (tarball === undefined) process.exit(1);
const commands = [`attw "${tarball}" --exclude-entrypoints thread/lock-thread`, `publint run "${tarball}" --strict`];
// The shell is needed because both programs are batch files on Windows.
const passed = commands.every((command) => spawnSync(command, { stdio: "inherit", shell: true }).status === 0);
process.exitCode = passed ? 0 : 1;
