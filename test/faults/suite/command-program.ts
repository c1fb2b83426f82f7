/** The command of `holdfast run`. Its history proves when it ran, which must be only while the lock was held. */
import { historyFile, HistoryRecorder } from "../../../engine-kit/history/recorder.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const HEARTBEAT_MS = 20;

const [path = "", owner = "", id = "", forMs = "0"] = process.argv.slice(2);
const recorder = new HistoryRecorder(owner, historyFile(path));
// Like a command that is slow to shut down, it leaves Holdfast no choice but SIGKILL.
process.on("SIGTERM", () => {});
// Read first, because a stall between the two clocks would otherwise date the grant before it happened.
const ageMs = performance.now();
const startMs = systemClock.monotonicMs();
// The hold began before this process did. Loading it takes seconds on a busy machine, which is not a late grant.
const spawnedMs = startMs - ageMs;
recorder.tell({ kind: "granted", id, token: process.env["HOLDFAST_TOKEN"] ?? null, untilMs: startMs }, spawnedMs);
process.stdout.write("started\n");
setInterval(() => {
  const nowMs = systemClock.monotonicMs();
  recorder.tell({ kind: "held", id, untilMs: nowMs }, nowMs);
  if (nowMs - startMs < Number(forMs)) return;
  recorder.tell({ kind: "releasing", id });
  process.exit(0);
}, HEARTBEAT_MS);
