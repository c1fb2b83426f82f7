/** An engine that lacks a trait rejects its use, without side effects. */
import type { CaseDefinition } from "../case.ts";
import { neverThrows, rejectsWith } from "../expect.ts";
import type { LockManager } from "../../src/index.ts";

type Refusal = NonNullable<CaseDefinition["otherwise"]>;

function refusal(what: string, tries: (locks: LockManager, name: string) => (() => Promise<unknown>)[]): Refusal {
  return {
    title: `${what} is rejected with NotSupportedError and leaves no request behind`,
    body: async (stage) => {
      const locks = await stage.connect();
      for (const attempt of tries(locks, stage.name)) await rejectsWith("NOT_SUPPORTED", neverThrows(attempt));
      await stage.gone(locks);
    },
  };
}

export const refusesShared: Refusal = refusal("shared mode", (locks, name) => [
  () => locks.acquire(name, { mode: "shared" }),
  () => locks.tryAcquire(name, { mode: "shared" }),
  () => locks.request(name, { mode: "shared" }, () => {}),
]);

export const refusesSteal: Refusal = refusal("steal", (locks, name) => [
  () => locks.request(name, { steal: true }, () => {}),
]);

export const refusesMinHold: Refusal = refusal("minHoldMs", (locks, name) => [
  () => locks.acquire(name, { minHoldMs: 100 }),
  () => locks.tryAcquire(name, { minHoldMs: 100 }),
  () => locks.request(name, { minHoldMs: 100 }, () => {}),
]);
