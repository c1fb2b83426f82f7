/** The error of a child process quotes its command line, where a password has no recognizable form, as in `-pSECRET`. */
import { causeChain } from "../../runtime/abort.ts";

const NODE_PREFIX = "Command failed: ";
/** The line with which Node.js and execa report a command. The second group is the command's first line. */
const REPORT =
  /(Command(?:'s \w+)? (?:failed(?: with (?:exit code \d+|E[A-Z\d_]+))?|timed out after \d+ milliseconds|was [^:\n]{1,100}): )(.*)/g;
/** A shell command can also begin with an assignment, such as that of a password. */
const PROGRAM = /^[\w./\\:@+~-]+(?=\s|$)/;
const COMMAND_KEYS = ["cmd", "command", "escapedCommand"];

interface ChildError {
  readonly message?: unknown;
  /** Set by `exec` and `execFile`. */
  readonly cmd?: unknown;
  /** Set by execa, whose message has one of these two, depending on its version. */
  readonly command?: unknown;
  readonly escapedCommand?: unknown;
  readonly stderr?: unknown;
}

/**
 * `message` is that of `error`. The program's name remains. An argument can contain a line break, so its output remains
 * only if `error` or one of its causes tells where the command line ends.
 */
export function withoutArguments(message: string, error?: unknown): string {
  const lines = causeChain(error).flatMap((each) => commandLinesOf(Object(each) as ChildError));
  let text = message;
  for (const line of lines) text = text.replaceAll(`: ${line}`, () => `: ${programOf(line)}`);
  const replaced = new Set(lines.map(programOf));
  for (const { index, 1: report = "", 2: firstLine = "" } of text.matchAll(REPORT)) {
    const start = index + report.length;
    if (!replaced.has(firstLine)) return text.slice(0, start) + programOf(text.slice(start));
  }
  return text;
}

/** For a thrown value that is no error, such as a copy of the properties of one. */
export function withoutCommands(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  const commands = COMMAND_KEYS.flatMap((key) => {
    const field: unknown = Object.getOwnPropertyDescriptor(value, key)?.value;
    return typeof field === "string" ? [[key, programOf(field)]] : [];
  });
  return commands.length === 0 ? value : { ...value, ...Object.fromEntries(commands) };
}

function commandLinesOf({ message, cmd, command, escapedCommand, stderr }: ChildError): string[] {
  if (typeof message !== "string" || !message.startsWith("Command")) return [];
  const lines = [cmd, escapedCommand, command].filter((line) => typeof line === "string");
  if (lines.length > 0 || stderr === undefined || !message.startsWith(NODE_PREFIX)) return lines;
  // The synchronous functions have only the message, which ends with any output.
  const output = typeof stderr === "string" || Buffer.isBuffer(stderr) ? `\n${stderr.toString()}` : "";
  return [message.slice(NODE_PREFIX.length, message.endsWith(output) ? message.length - output.length : undefined)];
}

function programOf(line: string): string {
  const program = PROGRAM.exec(line)?.[0];
  if (program === undefined) return "***";
  return program === line ? program : `${program} ***`;
}
