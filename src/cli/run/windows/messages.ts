/** The protocol between holdfast and its Windows watchdog: one JSON object per line, over a named pipe. */
import type { Socket } from "node:net";

/** The internal argument that makes the CLI act as the watchdog. */
export const WATCHDOG_ARGUMENT = "--internal-watchdog";
/** Holds "PIPE KEY". Other users can list pipes, so the watchdog authenticates with the key. */
export const WATCHDOG_VARIABLE = "HOLDFAST_WATCHDOG";
const MAX_LINE_LENGTH = 2 ** 24;

export interface Begin {
  readonly type: "begin";
  readonly command: readonly string[];
  readonly isVerbatim: boolean;
  readonly cwd: string;
  readonly env: NodeJS.ProcessEnv;
}

export type Message =
  | Begin
  /** `atMs` is on the monotonic clock, which Node processes on one machine share. */
  | { readonly type: "deadline"; readonly atMs: number }
  | { readonly type: "stop" }
  | { readonly type: "ready"; readonly key: string; readonly pid: number }
  | { readonly type: "exited"; readonly code: number | null; readonly hasExpired: boolean };

export function send(socket: Socket, message: Message): void {
  socket.write(`${JSON.stringify(message)}\n`);
}

/** Closes the socket if it delivers anything but messages. */
export function receive(socket: Socket, listener: (message: Message) => void): void {
  let partial = "";
  socket.on("error", () => {}); // "close" follows
  socket.setEncoding("utf8").on("data", (text: string) => {
    const lines = (partial + text).split("\n");
    partial = lines.pop() ?? "";
    if (partial.length > MAX_LINE_LENGTH) socket.destroy();
    try {
      for (const line of lines) listener(JSON.parse(line) as Message);
    } catch {
      socket.destroy();
    }
  });
}
