/**
 * Builds the package when npm installs or packs it from source. Installing a working copy's own dependencies does not build.
 * This file is self-contained JavaScript, so that an old Node can run it and report the required version.
 */
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";

/**
 * npm warns about a `prepare` script in a tarball, but runs no other script for a folder or a git URL. The script is therefore renamed
 * while npm packs. `--restore` undoes that afterwards, and before the next attempt in case this one is interrupted.
 */
function renameScript(from, to) {
  const manifest = readFileSync("package.json", "utf8");
  if (manifest.includes(`"${from}":`)) writeFileSync("package.json", manifest.replace(`"${from}":`, `"${to}":`));
}
if (process.argv[2] === "--restore") {
  renameScript("prepare:source", "prepare");
  process.exit(0);
}

const { INIT_CWD, npm_command: command = "", npm_config_global: global, PNPM_SCRIPT_SRC_DIR } = process.env;
const here = INIT_CWD === process.cwd() && PNPM_SCRIPT_SRC_DIR === undefined && global !== "true";
if (here && existsSync(".git") && ["ci", "install", "install-test"].includes(command)) process.exit(0);

const [major, minor] = process.versions.node.split(".").map(Number);
if (major < 22 || (major === 22 && minor < 13)) {
  console.error(`Holdfast requires Node 22.13 or later; found ${process.versions.node} (${process.execPath})`);
  process.exit(1);
}

function exitOnFailure({ status, error }) {
  if (error !== undefined) console.error(error.message);
  if (status !== 0) process.exit(status ?? 1);
}

// npm does not install the dependencies of a folder that another project installs.
if (!existsSync("node_modules/typescript")) {
  // The flags override settings inherited from the outer npm. The shell is needed because npm is a batch file on Windows.
  const line = "npm ci --ignore-scripts --no-audit --no-fund --include=dev --include=optional --no-global --no-dry-run";
  exitOnFailure(spawnSync(line, { stdio: ["ignore", 2, 2], shell: true }));
}
const build = ["--experimental-strip-types", "--disable-warning=ExperimentalWarning", "scripts/build.ts"];
exitOnFailure(spawnSync(process.execPath, build, { stdio: "inherit" }));
// The engine kit is being packed, so this manifest stays as it is.
if (process.argv[2] === "--build-only") process.exit(0);
// With --ignore-scripts, npm 10 still runs `prepare`, but not the `postpack` that would restore it.
if (["pack", "publish"].includes(command) && process.env.npm_config_ignore_scripts !== "true")
  renameScript("prepare", "prepare:source");
