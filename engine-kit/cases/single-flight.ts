/** `singleFlight` and `waitUntilFree`. */
import assert from "node:assert/strict";
import { type LockManager, singleFlight, waitUntilFree } from "../../src/index.ts";
import type { CaseDefinition } from "../case.ts";
import { eventually, rejectsWith, within } from "../expect.ts";

const MANAGERS = 8;
const CALLERS_PER_MANAGER = 25;

export const SINGLE_FLIGHT: readonly CaseDefinition[] = [
  {
    id: "request/single-flight",
    title: "200 callers on eight managers cause one load and at most 20 reads, and the waiters read concurrently",
    needs: {},
    body: async (stage) => {
      const managers = await Promise.all(Array.from({ length: MANAGERS }, () => stage.connect()));
      let stored: number | undefined;
      let [loads, reads, hits] = [0, 0, 0];
      const read = async (): Promise<number | undefined> => {
        reads++;
        if (stored === undefined) return undefined;
        hits++;
        await eventually(stage.hangMs, "all waiters reading", () => hits === MANAGERS - 1);
        return stored;
      };
      const load = async (): Promise<number> => {
        loads++;
        await stage.pending(managers[0] as LockManager, MANAGERS - 1);
        return (stored = 0);
      };
      const calls = managers.flatMap((locks) =>
        Array.from({ length: CALLERS_PER_MANAGER }, () => singleFlight(locks, stage.name, { read, load })),
      );
      assert.deepEqual(new Set(await within(stage.hangMs, "the callers", Promise.all(calls))), new Set([0]));
      assert.equal(loads, 1);
      assert.ok(reads <= 20, `${reads} reads`);
    },
  },
  {
    id: "request/single-flight-failure",
    title: "after a failed load, one more caller loads",
    needs: {},
    body: async (stage) => {
      const managers = await Promise.all([stage.connect(), stage.connect(), stage.connect()]);
      let stored: string | undefined;
      let loads = 0;
      const load = async (): Promise<string> => {
        if (++loads > 1) return (stored = "value");
        await stage.pending(managers[0], 2);
        throw new Error("the first load fails");
      };
      const calls = [...managers, ...managers].map((locks) =>
        singleFlight(locks, stage.name, { read: () => stored, load }).catch(() => "failed"),
      );
      const results = await within(stage.hangMs, "the callers", Promise.all(calls));
      assert.deepEqual([loads, results.filter((result) => result !== "value")], [2, ["failed"]]);
    },
  },
  {
    id: "request/wait-until-free",
    title: "waitUntilFree resolves after the release and leaves the lock free",
    needs: {},
    body: async (stage) => {
      const [locks, other] = await Promise.all([stage.connect(), stage.connect()]);
      const held = await locks.acquire(stage.name);
      const waiting = waitUntilFree(other, stage.name).then(() => held.isHeld());
      await stage.pending(locks, 1);
      await rejectsWith("LOCK_TIMEOUT", waitUntilFree(other, stage.name, { waitMs: 0 }));
      await held.release();
      assert.equal(await within(stage.hangMs, "waitUntilFree", waiting), false);
      await stage.gone(locks, stage.lateMs);
    },
  },
];
