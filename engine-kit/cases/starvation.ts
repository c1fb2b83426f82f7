/** Clients that are far away or short-lived are served too. */
import assert from "node:assert/strict";
import type { CaseDefinition } from "../case.ts";
import { eventually, pause, runningTime, within } from "../expect.ts";
import type { LockManager } from "../../src/index.ts";
import type { Stage } from "../stage.ts";
import { refusesMinHold } from "./refusals.ts";

const EXTRA_ROUND_TRIP_MS = 10;
const DISTANT_TURNS = 7;
/** A busy client's turn takes at least 1 ms, so this allows ten round trips to join the queue. */
const MAX_OVERTAKES = 100;
/** Covers a renewal that was in flight when its client died. */
const EXPIRY_MARGIN_MS = 500;

/** A second attempt, or any other open connection, could trigger the cleanup that the first attempt must not depend on. */
async function assertFreeAfter(stage: Stage, ms: number): Promise<void> {
  await runningTime(ms + (stage.subject.roundingMs ?? 0) + stage.scale * EXPIRY_MARGIN_MS);
  const lock = await (await stage.connect()).tryAcquire(stage.name);
  assert.ok(lock !== null, "the first attempt of a new connection found an expired lock busy");
  await lock.release();
}

export const STARVATION: readonly CaseDefinition[] = [
  {
    id: "L5/distant-client",
    title: "a client 10 ms further away than two busy clients is not starved",
    needs: { traits: ["fair"], latency: true, alone: true },
    body: async (stage) => {
      const near = await Promise.all([stage.connect(), stage.connect()]);
      const distant = await stage.connectWithLatency(EXTRA_ROUND_TRIP_MS);
      const stop = new AbortController();
      let turns = 0;
      async function keepBusy(locks: LockManager): Promise<void> {
        for (; !stop.signal.aborted; turns++) await locks.request(stage.name, () => pause(1));
      }
      const overtakes: number[] = [];
      async function takeTurns(): Promise<void> {
        while (overtakes.length < DISTANT_TURNS) {
          const previous = turns;
          await eventually(stage.hangMs, "the near clients are busy", () => turns > previous + 2);
          const before = turns;
          const turn = distant.request(stage.name, () => overtakes.push(turns - before));
          await within(stage.hangMs, "a turn of the distant client", turn);
        }
      }
      const served = takeTurns().finally(() => stop.abort());
      await Promise.all([served, ...near.map(keepBusy)]);
      const median = overtakes.toSorted((a, b) => a - b)[DISTANT_TURNS >> 1] ?? Infinity;
      assert.ok(median <= MAX_OVERTAKES, `the distant client was overtaken ${overtakes.join(", ")} times`);
    },
  },
  {
    id: "L1/new-connection-after-lease",
    title: "after a crashed holder's lease has expired, the first attempt of a new connection succeeds",
    needs: { peers: "sharing", alone: true },
    body: async (stage) => {
      const peer = await stage.peer(stage.shortLease);
      await peer.acquire("lock", stage.name);
      await peer.kill();
      await assertFreeAfter(stage, stage.ttlMs);
    },
  },
  {
    id: "minHoldMs/new-connection",
    title: "after a minimum hold has expired, the first attempt of a new connection succeeds",
    needs: { traits: ["minHold"], alone: true },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const locks = await stage.connect();
      await locks.request(stage.name, { minHoldMs: 500 }, () => {});
      await locks.close();
      await assertFreeAfter(stage, 500);
    },
  },
];
