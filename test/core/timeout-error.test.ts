/** The error with which a wait ends after each series of reports from its engine. */
import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, singleFlight } from "../../src/index.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { track, watchWarnings } from "./unreliable-store.ts";

const other = { clientId: "other", host: "web-1", pid: 7 };
const TIMEOUT = 'lock "job" was not granted within 50 ms';
const OUTAGE = "the store was still unavailable after waiting 50 ms";
const REPLICA = "the server is a replica";

const untilAborted = (signal) =>
  new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));

const REPORTS = {
  sent: ({ progress }) => progress.sent(),
  queued: ({ progress }) => progress.queued(other),
  "queued behind a label": ({ progress }) => progress.queued({ ...other, host: "web-1\tweb-1:billing" }),
  "queued behind a command": ({ progress }) => progress.queued({ ...other, host: "web-1\tweb-1:8" }),
  "queued behind itself": ({ progress, client }) => progress.queued(client),
  "queued behind an unknown holder": ({ progress }) => progress.queued(),
  failed: ({ progress }) => progress.failed(new Error("reset")),
  "failed on a replica": ({ progress }) => progress.failed(temporaryError("read-only", REPLICA)),
  "in a cycle": ({ progress }) => (progress.cycle = [{ label: "own", holds: "a", waitsFor: "job" }]),
  unavailable: ({ progress }) => progress.unavailable(new Error("refused")),
};

/** Makes `call` on an engine whose waiting requests run `request`, and returns its outcome after `ms`. */
async function outcomeOf(ms, call, request) {
  const clock = new ManualClock();
  const engine = memory({ clock });
  engine.request = async (spec, signal) => (spec.wait ? await request(spec, signal) : null);
  const locks = await connect(engine, { label: "own" });
  const result = track(call(locks));
  await clock.advance(ms);
  await locks.close();
  return [result.status, result.value.message];
}

function reporting(reports) {
  return (spec, signal) => {
    for (const report of reports) REPORTS[report](spec);
    return untilAborted(signal);
  };
}

for (const [reports, message] of [
  [[], TIMEOUT],
  [["sent"], `${OUTAGE}: the store has not answered`],
  [["sent", "queued"], `${TIMEOUT}: held by web-1:7`],
  [["queued behind a label"], `${TIMEOUT}: held by web-1:billing (web-1:7)`],
  [["queued behind a command"], `${TIMEOUT}: held by web-1:8`],
  [["sent", "queued behind itself"], `${TIMEOUT}: held by this process, own (${hostname()}:${process.pid})`],
  [["queued", "queued behind an unknown holder"], TIMEOUT],
  [["queued", "sent"], `${TIMEOUT}: the store has not answered`],
  [["sent", "failed"], `${OUTAGE}: reset`],
  [["queued", "failed"], `${TIMEOUT}: reset`],
  [["queued", "failed on a replica"], `${OUTAGE}: ${REPLICA}`],
  [["queued", "unavailable"], `${OUTAGE}: refused`],
  [["queued", "unavailable", "sent"], `${OUTAGE}: refused`],
  [["queued", "unavailable", "failed"], `${OUTAGE}: reset`],
  [["unavailable", "queued"], `${TIMEOUT}: held by web-1:7`],
] as const) {
  test(`a timeout after the reports [${reports.join(", ")}]`, async () => {
    const outcome = await outcomeOf(50, (locks) => locks.acquire("job", { waitMs: 50 }), reporting(reports));
    assert.deepEqual(outcome, [message.startsWith(TIMEOUT) ? "LOCK_TIMEOUT" : "ENGINE_UNAVAILABLE", message]);
  });
}

test("a second of silence after a response is an outage", async () => {
  const call = (locks) => locks.acquire("job", { waitMs: 1_000 });
  assert.deepEqual(await outcomeOf(1_000, call, reporting(["queued", "sent"])), [
    "ENGINE_UNAVAILABLE",
    "the store was still unavailable after waiting 1000 ms: the store has stopped responding",
  ]);
});

test("a timeout names a deadlock only while the store responds", async () => {
  for (const [reports, reason] of [
    [["queued", "in a cycle"], 'deadlock: own holds "a" and waits for "job"'],
    [["queued", "in a cycle", "failed"], "reset"],
  ] as const) {
    const outcome = await outcomeOf(50, (locks) => locks.acquire("job", { waitMs: 50 }), reporting(reports));
    assert.deepEqual(outcome, ["LOCK_TIMEOUT", `${TIMEOUT}: ${reason}`]);
  }
});

function refuse() {
  throw temporaryError("read-only", REPLICA);
}

const respondToAbort = ({ progress }, signal) => untilAborted(signal).finally(() => progress.queued());

/** What an engine does with the retry of a refused request, and the code and the reason of the resulting error. */
const RETRIES = [
  ["is refused again", refuse, "ENGINE_UNAVAILABLE", REPLICA],
  ["is unanswered", reporting(["sent"]), "ENGINE_UNAVAILABLE", REPLICA],
  ["is queued", reporting(["sent", "queued"]), "LOCK_TIMEOUT", "held by web-1:7"],
  ["meets an outage", reporting(["sent", "unavailable"]), "ENGINE_UNAVAILABLE", "refused"],
  ["is answered as it is withdrawn", respondToAbort, "ENGINE_UNAVAILABLE", REPLICA],
] as const;

for (const [situation, retry, code, reason] of RETRIES) {
  test(`a wait or a flight whose retry ${situation} times out with ${code}`, async (t) => {
    watchWarnings(t, "HOLDFAST_RETRYING");
    for (const call of [
      (locks) => locks.acquire("job", { waitMs: 5_000 }),
      (locks) => singleFlight(locks, "job", { waitMs: 5_000, read: () => undefined, load: assert.fail }),
    ]) {
      let attempts = 0;
      const request = (spec, signal) => (attempts++ > 0 ? retry(spec, signal) : refuse());
      const [status, message] = await outcomeOf(5_000, call, request);
      assert.equal(status, code);
      assert.ok(message.endsWith(` 5000 ms: ${reason}`), message);
    }
  });
}
