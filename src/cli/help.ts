/** --help and --version, from the table of commands. */
import { VERSION } from "../runtime/version.ts";
import { COMMANDS, type CommandSpec, type OptionSpec } from "./commands.ts";
import { EXIT } from "./exit-codes.ts";
import { print } from "./output.ts";

const WIDTH = 80;
const INDENT = 27;
const OVERVIEW_NOTES = `
Example
  export HOLDFAST_URL=redis://localhost:6379
  holdfast run backup --wait 10min -- ./backup.sh

HOLDFAST_URL, --url or --store-env selects the store. Without them, locks cover
only this user on this machine.

Run 'holdfast help COMMAND' for details.
`;

export async function printVersion(): Promise<number> {
  await print(`holdfast ${VERSION}\n`);
  return EXIT.ok;
}

export async function printOverview(exitCode: number): Promise<number> {
  const lines = COMMANDS.map(({ name, summary }) => `  ${name.padEnd(12)}${summary}\n`).join("");
  const usage = "Usage: holdfast run NAME [options] -- COMMAND [ARG...]";
  await print(`Run commands under a distributed lock.\n\n${usage}\n\nCommands\n${lines}${OVERVIEW_NOTES}`);
  return exitCode;
}

export async function printHelp(command: CommandSpec): Promise<number> {
  const usage = command.usage.map((line, at) => `${at === 0 ? "Usage:" : "      "} holdfast ${line}\n`).join("");
  const groups = command.groups.map(({ title, options }) => `\n${title}\n${options.map(optionLine).join("")}`);
  const summary = `${command.summary.charAt(0).toUpperCase()}${command.summary.slice(1)}.`;
  await print(`${usage}\n${summary}\n${groups.join("")}${command.notes ?? ""}`);
  return EXIT.ok;
}

function optionLine({ short, long, aliases, argument, help }: OptionSpec): string {
  const name = `  ${short === undefined ? "   " : `-${short},`} --${long}${argument === undefined ? "" : ` ${argument}`}`;
  const text = aliases === undefined ? help : `${help} (also ${aliases.join(", ")})`;
  const lines = text.match(new RegExp(`\\S.{0,${WIDTH - INDENT - 1}}(?= |$)`, "g")) ?? [];
  return lines.map((line, at) => `${(at === 0 ? name : "").padEnd(INDENT)}${line}\n`).join("");
}
