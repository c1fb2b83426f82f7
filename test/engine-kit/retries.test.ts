/** A case is repeated after a stall of the machine or the server, and never because the engine was late. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { Stage } from "../../engine-kit/stage.ts";
import { StallWatch } from "../../engine-kit/stalls.ts";
import { memorySubject } from "../conformance/subjects/memory.ts";
import { assumeTiming, timingSensitive } from "../support/timing.ts";

/** Too long for the kit's lease of 3 s, but not for a doubled one. */
const DELAY_MS = 2_200;

function withLateRenewals(delay) {
  return memorySubject({
    store(store) {
      const renew = store.renew.bind(store);
      return Object.assign(store, { renew: (...args) => delay().then(() => renew(...args)) });
    },
  });
}

const run = (subject, id, onRetry) =>
  conformanceCases(subject)
    .find((each) => each.id === id)
    .run({ onRetry });

describe("late renewals", { concurrency: true }, () => {
  for (const id of ["ttlMs/renewed", "handOver/renewed", "loss/cut-connections"]) {
    test(
      `${id} fails if nothing stalled`,
      timingSensitive("a real stall permits a retry", async () => {
        const subject = { ...withLateRenewals(() => sleep(DELAY_MS)), probe: async () => {} };
        const error = await run(subject, id, () => assert.fail("retried")).catch((reason) => reason);
        assumeTiming(error?.message !== "retried", "the machine did not stall");
        assert.match(String(error), /the lease was renewed in time.*A retry requires a stall/);
      }),
    );
  }

  test("a case is repeated if the probe was late too", async () => {
    const retries = [];
    const delay = () => sleep(retries.length === 0 ? DELAY_MS : 0);
    await run({ ...withLateRenewals(delay), probe: delay }, "ttlMs/renewed", (message) => retries.push(message));
    assert.match(retries[0], /server \d{4,} ms/);
  });

  test(
    "a freeze that the case injects is not a stall",
    timingSensitive("a real stall delays the probe", async () => {
      const thawed = Promise.withResolvers();
      const hooks = { freezeServer: async () => {}, thawServer: async () => thawed.resolve() };
      const stalls = new StallWatch();
      const stage = new Stage({ ...memorySubject(), hooks, probe: () => thawed.promise }, "freeze", 1, stalls);
      await stage.freeze();
      await sleep(DELAY_MS);
      await stage.end();
      stalls.end();
      assumeTiming(stalls.evidence.serverMs < DELAY_MS / 2, "the probe was prompt outside the freeze");
    }),
  );
});

test("the time that this process computes is not a stall of the machine", () => {
  const stalls = new StallWatch();
  const before = process.cpuUsage();
  while (Object.values(process.cpuUsage(before)).reduce((a, b) => a + b) < 200_000);
  const { machineMs } = stalls.evidence;
  assert.ok(machineMs <= Math.max(0, stalls.end() - 190), `${machineMs} ms`);
});
