/** Tests the kit itself: each injected bug must be caught by the expected cases. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { memorySubject } from "./subjects/memory.ts";
import { CASES } from "../../engine-kit/cases/index.ts";
import { StallWatch } from "../../engine-kit/stalls.ts";
import { assumeTiming, timingSensitive } from "../support/timing.ts";
import { WRONG_COMBINATIONS } from "./wrong-combinations.ts";
import { WRONG_ENGINES, type WrongEngine } from "./wrong-engines.ts";
import { BEYOND_MEMORY, WRONG_INCIDENTS } from "./wrong-incidents.ts";

const ALL = [...WRONG_ENGINES, ...WRONG_INCIDENTS, ...WRONG_COMBINATIONS];

/** A faulty engine may hang where a correct one responds. */
const PATIENCE_MS = 3_000;

/**
 * These cases miss their bugs if a timer is late. They run alone: the memory engine does no I/O, so consecutive short
 * cases block the event loop.
 */
const NEED_PROMPT_TIMERS = ["loss/short-freeze", "L1/killed-holder-with-a-minimum-hold", "L2/no-polling"];

/** The cases that an injected bug ends with an error of its own instead of a failed assertion. */
const EXPECTED_ERRORS: Readonly<Record<string, RegExp>> = {
  "a release ignores the request id": /^LockLostError: .* it was evicted/,
  "a grant is delivered late": /^EngineUnavailableError: the store responds too slowly/,
  "a client's wall clock is compared with the server's": /^EngineUnavailableError: the store responds too slowly/,
  "releasing what is lost is an error": /^Error: not yours/,
  // Without retries, the kit reports the unmet assumption itself.
  "one renewal that fails is the last": /Timing assumption not met: the lease was renewed in time/,
};

/** Resolves to whether the case fails in the expected way. Any other error, such as a `TypeError`, rejects. */
async function catches(wrong: WrongEngine, id: string, scale: number): Promise<boolean> {
  // Each case gets its own subject, so that a failed case's leftovers do not affect the next one.
  const subject = { ...memorySubject(wrong), ttlMs: scale * 1_000, patienceMs: PATIENCE_MS };
  const found = conformanceCases(subject).find((each) => each.id === id);
  assert.ok(found?.status === "runs", `there is no case ${id}`);
  return await found.run({ retry: false }).then(
    () => false,
    (error: unknown) => {
      if (error instanceof assert.AssertionError || EXPECTED_ERRORS[wrong.mistake]?.test(String(error))) return true;
      throw error;
    },
  );
}

function register(wrong: WrongEngine): void {
  void test(
    `${wrong.mistake}: ${wrong.caughtBy.join(", ")}`,
    timingSensitive("a stall can keep an injected bug from taking effect", async (_, scale) => {
      const stalls = new StallWatch();
      const verdicts = await Promise.all(wrong.caughtBy.map((id) => catches(wrong, id, scale)));
      const missed = wrong.caughtBy.filter((_, index) => !verdicts[index]);
      assumeTiming(stalls.end() < 100 || missed.length === 0, "the event loop did not stall", 0);
      assert.deepEqual(missed, [], "not caught");
    }),
  );
}

const needsPromptTimers = (wrong: WrongEngine): boolean => wrong.caughtBy.some((id) => NEED_PROMPT_TIMERS.includes(id));

void describe("engines with injected bugs are caught", { concurrency: 12 }, () => {
  for (const wrong of ALL.filter((each) => !needsPromptTimers(each))) register(wrong);
});

void describe("engines with injected bugs are caught on an idle event loop", { concurrency: 1 }, () => {
  for (const wrong of ALL.filter(needsPromptTimers)) register(wrong);
});

void test("every case that needs prompt timers catches an injected bug", () => {
  const catching = new Set(ALL.flatMap((each) => each.caughtBy));
  for (const id of NEED_PROMPT_TIMERS) assert.ok(catching.has(id), id);
});

void test("every guarantee has an injected bug that its cases catch", () => {
  const covered = new Set(ALL.flatMap((each) => each.caughtBy.map((id) => id.slice(0, 2))));
  for (const promise of ["S1", "S2", "S3", "S4", "S5", "L1", "L2", "L3", "L4", "L5"])
    assert.ok(covered.has(promise), promise);
});

void test("every case with an incident number catches an injected bug", () => {
  const catching = new Set(ALL.flatMap((each) => each.caughtBy));
  const numbered = CASES.filter((each) => (each.incidents ?? []).length > 0).map((each) => each.id as string);
  const unproven = numbered.filter((id) => !catching.has(id) && !(id in BEYOND_MEMORY));
  assert.deepEqual(unproven, []);
});

for (const id of ["S1/connections", "ttlMs/renewed"]) {
  void test(`${id}: two holders on the first attempt fail the case, even after a stall`, async () => {
    const base = memorySubject();
    let connections = 0;
    const connect = (defaults) => {
      if (connections === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
      return ++connections === 1 ? memorySubject().connect({ ttlMs: 60_000 }) : base.connect(defaults);
    };
    const found = conformanceCases({ ...base, connect }).find((each) => each.id === id);
    await assert.rejects(async () => await found?.run(), assert.AssertionError);
  });
}
