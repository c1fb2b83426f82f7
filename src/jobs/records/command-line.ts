/** The error of a child process quotes its command line, where a password has no recognizable form, as in `-pSECRET`. */
import { causeChain } from "../../runtime/abort.ts";

const NODE_PREFIX = "Command failed: ";
/** The line with which Node.js and execa report a command. The second group is the command line. */
const REPORT =
  /(\bCommand (?:failed(?: with (?:exit code \d+|E[A-Z\d_]+))?|timed out after \d+ milliseconds|was [^:\n]{1,100}): )(.*)/g;
/** A shell command can also begin with an assignment, such as that of a password. */
const PROGRAM = /^[\w./\\:@+~-]+(?=\s|$)/;

interface ChildError {
  readonly message?: unknown;
  /** Set by `exec` and `execFile`. */
  readonly cmd?: unknown;
  /** Set by execa. */
  readonly command?: unknown;
  readonly stderr?: unknown;
}

/** `message` is that of `error`. The program's name and its output remain. */
export function withoutArguments(message: string, error: unknown): string {
  let text = message;
  // An argument can contain a line break, so only the error tells where the command line ends.
  for (const line of causeChain(error).flatMap((each) => commandLineOf(Object(each) as ChildError) ?? []))
    text = text.replaceAll(`: ${line}`, () => `: ${programOf(line)}`);
  return text.replaceAll(REPORT, (_, report: string, line: string) => report + programOf(line));
}

function commandLineOf({ message, cmd, command, stderr }: ChildError): string | undefined {
  if (typeof message !== "string" || !message.startsWith("Command ")) return undefined;
  if (typeof cmd === "string") return cmd;
  if (typeof command === "string") return command;
  if (stderr === undefined || !message.startsWith(NODE_PREFIX)) return undefined;
  // The synchronous functions have only the message, which ends with any output.
  const output = typeof stderr === "string" || Buffer.isBuffer(stderr) ? `\n${stderr.toString()}` : "";
  return message.slice(NODE_PREFIX.length, message.endsWith(output) ? message.length - output.length : undefined);
}

function programOf(line: string): string {
  const program = PROGRAM.exec(line)?.[0];
  if (program === undefined) return "***";
  return program === line ? program : `${program} ***`;
}
