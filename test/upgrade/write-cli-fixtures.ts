/**
 * Records the CLI of a release: `node test/upgrade/write-cli-fixtures.ts COMMIT BUILT_CHECKOUT`. Writes its commands, flags, exit
 * codes and JSON fields, and its last-run records if it keeps any.
 */
import { copyFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { startRedis } from "../../servers/redis.ts";
import { cliAt, jsonFields } from "./cli-interface.ts";

const [commit, checkout] = process.argv.slice(2);
const { COMMANDS, optionsOf } = await import(resolve(checkout, "src/cli/commands.ts"));
const { EXIT } = await import(resolve(checkout, "src/cli/exit-codes.ts"));
const { bin } = JSON.parse(readFileSync(join(checkout, "package.json"), "utf8"));
const { path } = await temporaryDirectory("cli-fixtures");
const cli = cliAt(resolve(checkout, bin.holdfast), path);
const fixture = join(import.meta.dirname, "fixtures", `cli-${commit}`);

const flagsOf = ({ long, short, argument }) =>
  [`--${long}`, ...(short ? [`-${short}`] : [])].map((flag) => (argument ? `${flag} ${argument}` : flag));
const flags = Object.fromEntries(COMMANDS.map((command) => [command.name, optionsOf(command).flatMap(flagsOf)]));
writeFileSync(
  `${fixture}.json`,
  `${JSON.stringify({ flags, exitCodes: EXIT, json: jsonFields(cli, Object.keys(flags)) }, null, 2)}\n`,
);

const runs = join(path, "holdfast/runs.jsonl");
if (existsSync(runs)) {
  rmSync(runs);
  const redis = await startRedis();
  cli("run", "nightly", "--url", "memory:", "-c", "exit 3");
  cli("run", "nightly", "--url", `${redis.adminUrl}?prefix=a@b:`, "-c", "exit 4");
  copyFileSync(runs, `${fixture}-runs.jsonl`);
  console.log(`Add the port ${redis.port} to cli.test.ts.`);
  await redis.stop();
}
