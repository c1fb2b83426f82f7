/** Lints the built package. npm scripts have no portable syntax for the variable that keeps `npm pack` from building again. */
import { spawnSync } from "node:child_process";

const env = { ...process.env, npm_config_ignore_scripts: "true" };
process.exitCode = spawnSync("publint --strict", { stdio: "inherit", shell: true, env }).status ?? 1;
