/** `holdfast ls --watch`: a full-screen table that refreshes until the user quits. */
import type { LockInfo, LockManager } from "../index.ts";
import { isInForeground } from "../platform/process-list.ts";
import { systemClock } from "../runtime/clock.ts";
import { withoutSecrets } from "../runtime/secrets.ts";
import { describeMs } from "./duration.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { exitCodeOfSignal, exitProcess, noteSignal } from "./exit-signal.ts";
import { type ListedLock, listLocks } from "./listing.ts";
import { ageOf, holderOf, tableOf } from "./lock-table.ts";
import { type OutputStyle, outputStyleOf } from "./output.ts";
import { printable } from "./shell-words.ts";
import type { Store } from "./store.ts";
import { cutLines } from "./table.ts";

const MIN_REFRESH_MS = 1_000;
/**
 * Listing can be expensive: Redis scans every key. Pausing this many times as long bounds the store's load to about 3
 * %.
 */
const PAUSE_FACTOR = 30;
const MAX_ROWS = 1_000;

/** See console_codes(4). The alternate screen preserves the terminal's contents. */
const ENTER_SCREEN = "\x1b[?1049h\x1b[?25l";
const LEAVE_SCREEN = "\x1b[?25h\x1b[?1049l";
const TO_TOP = "\x1b[H";
const CLEAR_LINE = "\x1b[K";
const CLEAR_BELOW = "\x1b[J";
/** In raw mode, Ctrl-C and Ctrl-D arrive as characters. */
const QUIT_KEYS = ["q", "Q", "\x03", "\x04"];

interface Snapshot {
  readonly infos: readonly ListedLock[];
  readonly atMs: number;
  readonly pauseMs: number;
  readonly problem?: string;
}

/**
 * Never resolves: a key or a signal ends the process. Rejects with `Failure` 64 if standard output is not a terminal.
 */
export async function watchLocks(locks: LockManager, store: Store, prefix: string | undefined): Promise<never> {
  if (!process.stdout.isTTY || process.env["TERM"] === "dumb") {
    throw new Failure(EXIT.usage, "--watch requires a terminal. In a script, poll 'holdfast ls --json'.");
  }
  let snapshot: Snapshot = { infos: [], atMs: Date.now(), pauseMs: MIN_REFRESH_MS };
  let refresh = Promise.withResolvers<void>();
  enterScreen(() => refresh.resolve());
  process.stdout.on("resize", () => void draw(snapshot, store));
  for (;;) {
    const startMs = systemClock.monotonicMs();
    try {
      const infos = await listLocks(locks, { prefix, limit: MAX_ROWS });
      const pauseMs = Math.max(MIN_REFRESH_MS, PAUSE_FACTOR * (systemClock.monotonicMs() - startMs));
      snapshot = { infos, atMs: Date.now(), pauseMs };
    } catch (error) {
      snapshot = { ...snapshot, problem: error instanceof Error ? error.message : String(error) };
    }
    await draw(snapshot, store);
    const timer = setTimeout(refresh.resolve, snapshot.pauseMs);
    await refresh.promise;
    clearTimeout(timer);
    refresh = Promise.withResolvers();
  }
}

function enterScreen(refresh: () => void): void {
  process.once("exit", () => process.stdout.write(LEAVE_SCREEN));
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const) {
    process.once(signal, () => {
      noteSignal(signal);
      exitProcess(signal === "SIGINT" ? EXIT.ok : exitCodeOfSignal(signal));
    });
  }
  // Reading the terminal would suspend a background process, such as one started by timeout(1).
  if (process.stdin.isTTY && isInForeground()) {
    // Node does not restore the terminal's mode if the process ends by a signal. After a hangup this fails harmlessly.
    process.once("exit", () => process.stdin.on("error", () => {}).setRawMode(false));
    process.stdin.setRawMode(true).on("data", (keys: Buffer) => {
      if (QUIT_KEYS.some((key) => keys.includes(key))) process.exit(EXIT.ok);
      if (keys.includes("r")) refresh();
    });
  }
  process.stdout.write(ENTER_SCREEN);
}

async function draw(snapshot: Snapshot, store: Store): Promise<void> {
  const lines = await linesOf(snapshot, store, outputStyleOf(process.env));
  // A terminal of unknown size reports 0.
  const room = process.stdout.rows > 1 ? process.stdout.rows - 1 : Infinity;
  const shown = lines.length > room ? [...lines.slice(0, room - 1), `and ${lines.length - room + 1} more`] : lines;
  process.stdout.write(TO_TOP + shown.map((line) => `${line}${CLEAR_LINE}\n`).join("") + CLEAR_BELOW);
}

async function linesOf(
  { infos, atMs, pauseMs, problem }: Snapshot,
  store: Store,
  style: OutputStyle,
): Promise<string[]> {
  const held = infos.filter(({ token }) => token !== null);
  const pending = infos.filter(({ token }) => token === null);
  const longest = (title: string, group: readonly LockInfo[]): string[] => {
    const [first] = group.toSorted((left, right) => left.sinceMs - right.sinceMs);
    return first === undefined ? [] : [`${title} ${first.name}, ${ageOf(first, atMs)}, ${holderOf(first)}`];
  };
  const summary = [
    `${new Date(atMs).toTimeString().slice(0, 8)}  ${held.length} held, ${pending.length} pending  ${store.shown}`,
    `refreshing every ${describeMs(pauseMs)}; press r to refresh, q to quit`,
    ...(problem === undefined ? [] : [`refresh failed: ${problem}`]),
    ...longest("longest hold:", held),
    ...longest("longest wait:", pending),
    "",
  ].map((line) => printable(withoutSecrets(line)));
  return [...(await cutLines(summary, style)), ...(await tableOf(infos, atMs, style))];
}
