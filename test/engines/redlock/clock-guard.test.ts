import assert from "node:assert/strict";
import { test } from "node:test";
import { ClockGuard } from "../../../src/engines/redlock/clock-guard.ts";

const QUARANTINE_MS = 60_000;

/** A guard, and nodes whose clocks have a fixed offset from the client's. Each reply takes 2 ms. */
function guarded(offsets: readonly number[]) {
  const guard = new ClockGuard({ maxSkewMs: 250, quarantineMs: QUARANTINE_MS });
  const clocks = [...offsets];
  let nowMs = 0;
  return {
    guard,
    clocks,
    /** Samples all nodes once per second for the given duration. */
    watch: (ms: number, asked = clocks.map((_, node) => node)) => {
      for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 1_000) {
        for (const node of asked) guard.sample(node, nowMs, nowMs + 2, nowMs + 1 + (clocks[node] ?? 0));
      }
    },
    trusted: () => clocks.flatMap((_, node) => (guard.inStep(node, nowMs) ? [node] : [])),
  };
}

test("synchronized clocks are trusted, whatever time they show", () => {
  const { watch, trusted } = guarded([1e12, 1e12 + 100, 1e12 - 100]);
  watch(1_000);
  assert.deepEqual(trusted(), [0, 1, 2]);
  watch(600_000);
  assert.deepEqual(trusted(), [0, 1, 2]);
});

test("a clock that was never read is not trusted", () => {
  const { watch, trusted } = guarded([0, 0, 0]);
  watch(1_000, [0, 1]);
  assert.deepEqual(trusted(), [0, 1]);
});

for (const [name, stepMs] of [
  ["forward", 5_000],
  ["back", -5_000],
] as const) {
  test(`a clock that jumps ${name} loses its vote until it has been synchronized for the whole quarantine`, () => {
    const { watch, clocks, trusted } = guarded([0, 0, 0, 0, 0]);
    watch(10_000);
    clocks[2] = stepMs;
    watch(1_000);
    assert.deepEqual(trusted(), [0, 1, 3, 4]);
    // It stays quarantined for as long as it differs from the others.
    watch(200_000);
    assert.deepEqual(trusted(), [0, 1, 3, 4]);
    clocks[2] = 0;
    watch(QUARANTINE_MS - 2_000);
    assert.deepEqual(trusted(), [0, 1, 3, 4]);
    watch(4_000);
    assert.deepEqual(trusted(), [0, 1, 2, 3, 4]);
  });
}

test("a jump that was sampled is remembered after the clock returns", () => {
  const { watch, clocks, trusted } = guarded([0, 0, 0]);
  watch(5_000);
  clocks[0] = 1_000;
  watch(1_000);
  clocks[0] = 0;
  watch(1_000);
  assert.deepEqual(trusted(), [1, 2]);
});

test("small steps that add up within the quarantine are noticed", () => {
  const { watch, clocks, trusted } = guarded([0, 0, 0]);
  watch(5_000);
  for (let steps = 0; steps < 4; steps++) {
    clocks[1] = (clocks[1] ?? 0) + 100;
    watch(5_000);
  }
  assert.deepEqual(trusted(), [0, 2]);
});

test("a rate difference of 500 ppm is not treated as a jump, even after hours", () => {
  const { watch, clocks, trusted } = guarded([0, 0, 0]);
  // All nodes drift together, so they agree with each other and move slowly relative to the client.
  for (let second = 0; second < 3_600; second++) {
    for (const node of [0, 1, 2]) clocks[node] = second * 0.5;
    watch(1_000);
  }
  assert.deepEqual(trusted(), [0, 1, 2]);
});

test("a new client detects a clock that differs from the others", () => {
  const { watch, trusted, guard } = guarded([0, 0, 60_000, 0, 0]);
  watch(1_000);
  assert.deepEqual(trusted(), [0, 1, 3, 4]);
  assert.equal(guard.skewMs(2), 60_000);
});

test("neither of two clocks that disagree is trusted", () => {
  const { watch, trusted } = guarded([0, 60_000, 0]);
  watch(1_000, [0, 1]);
  assert.deepEqual(trusted(), []);
});

test("when all clocks move at once, none is trusted: the client may have been suspended, or all may have jumped", () => {
  const { watch, clocks, trusted } = guarded([0, 0, 0]);
  watch(5_000);
  clocks.fill(10_000);
  watch(1_000);
  assert.deepEqual(trusted(), []);
  watch(QUARANTINE_MS);
  assert.deepEqual(trusted(), [0, 1, 2]);
});

test("a slow reply is not mistaken for a jump, and does not hide one for long", () => {
  const { guard, clocks, watch, trusted } = guarded([0, 0, 0]);
  watch(5_000);
  guard.sample(1, 5_000, 6_500, 5_010);
  assert.deepEqual(trusted(), [0, 1, 2]);
  clocks[1] = 700;
  guard.sample(1, 5_000, 6_500, 5_710);
  watch(1_000);
  assert.deepEqual(trusted(), [0, 2]);
});

test("replies that are read late cause no quarantine", () => {
  const { guard, watch, trusted } = guarded([0, 0, 0]);
  watch(2_000);
  // A busy client: the nodes' clocks agree, but two replies lay unread for most of a second.
  for (const node of [1, 2]) guard.sample(node, 2_000, 2_800, 2_001);
  guard.sample(0, 2_800, 2_802, 2_801);
  assert.deepEqual(trusted(), [0, 1, 2]);
});

test("a jump that exceeds the delay of the replies is detected", () => {
  const { guard, trusted } = guarded([0, 0, 0]);
  for (const node of [0, 1]) guard.sample(node, 0, 800, 400);
  // A new client has no history, so it can only compare the nodes with each other.
  guard.sample(2, 0, 800, 400 + 1_100);
  assert.deepEqual(trusted(), [0, 1]);
});

test("drift during an idle period is no jump, and a wrong clock that responds first costs only its own vote", () => {
  const guard = new ClockGuard({ maxSkewMs: 250, quarantineMs: 60_000 });
  const dayMs = 86_400_000;
  const inStep = () => [0, 1, 2].map((node) => guard.inStep(node, dayMs));
  for (const node of [0, 1, 2]) guard.sample(node, 0, 0, 0);
  guard.sample(0, dayMs, dayMs, dayMs + 9_000);
  guard.sample(1, dayMs, dayMs, dayMs + 900);
  assert.deepEqual(inStep().slice(0, 2), [false, false]);
  guard.sample(2, dayMs, dayMs, dayMs + 900);
  assert.deepEqual(inStep(), [false, true, true]);
});
