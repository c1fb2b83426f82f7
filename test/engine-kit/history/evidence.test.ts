/** The checks that need evidence or an option which a history of an earlier version lacks. Without it, they report nothing. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkHistory, countByPromise, type HistoryOptions } from "../../../engine-kit/history/index.ts";
import { Story } from "./story.ts";

const STRICT = { leaseMs: 30_000, promptMs: 500 };

function report(story: Story, options: HistoryOptions = {}, strict = {}) {
  return checkHistory(story.until(200_000).history, { ...options, strict: { ...STRICT, ...strict } });
}

const verdict = (...parameters: Parameters<typeof report>) => countByPromise(report(...parameters).violations);
const requested = (id: string, more: object) =>
  ({ kind: "requested", id, name: "n", mode: "exclusive", limit: 1, ...more }) as const;
const granted = (id: string, token: number) =>
  ({ kind: "granted", id, token: String(token), untilMs: 90_000 }) as const;

for (const why of ["evicted", "stolen"]) {
  test(`a lock that is lost as "${why}" needs an earlier attempt to revoke it`, () => {
    const lost = () => new Story().holds("a", [10, 30_000]).tell("a", 200, { kind: "lost", id: "a", why });
    const revoked = (atMs: number) =>
      why === "evicted"
        ? lost().tell("b", atMs, { kind: "evicting", eviction: "e", name: "n", token: "10", graceMs: 0 })
        : lost()
            .tell("b", atMs, requested("b", { steal: true }))
            .tell("b", atMs + 5, granted("b", 11));
    const options = { recordsRevocations: true };
    assert.deepEqual(verdict(lost()), {});
    assert.deepEqual(verdict(lost(), options), { S4: 1, retention: 1 });
    assert.deepEqual(verdict(revoked(100), options), {});
    assert.deepEqual(verdict(revoked(300), options), { S4: 1, retention: 1 });
  });
}

test("a steal overrides earlier holders only, and does not wait", () => {
  const stolen = (grantedAtMs: number) =>
    new Story()
      .holds("a", [10, 30_000])
      .tell("b", 100, requested("b", { steal: true }))
      .tell("b", grantedAtMs, granted("b", 11));
  assert.deepEqual(verdict(stolen(105)), {});
  assert.deepEqual(verdict(stolen(105).holds("c", [110, 30_000])), { S1: 1 });
  assert.deepEqual(verdict(stolen(105), {}, { evictionNoticeMs: 500 }), { eviction: 1 });
  assert.deepEqual(verdict(stolen(900)), { "prompt-grant": 1 });
});

test("a steal explains the loss of a lock that was renewed while its holder recorded nothing", () => {
  const stolenAt = (atMs: number) =>
    new Story()
      .holds("a", [10, 1_000])
      .tell("a", 3_000, { kind: "lost", id: "a", why: "stolen" })
      .tell("b", atMs, requested("b", { steal: true }))
      .tell("b", atMs + 5, granted("b", 11));
  assert.deepEqual(verdict(stolenAt(2_000), { recordsRevocations: true }), {});
  assert.equal(verdict(stolenAt(4_000), { recordsRevocations: true }).retention, 1);
});

test("a steal that failed may still revoke a lock, but not much later", () => {
  const lostAt = (atMs: number) =>
    new Story()
      .disturbed(0, 300)
      .tell("b", 100, requested("b", { steal: true }))
      .tell("b", 200, { kind: "refused", id: "b", why: "ENGINE_UNAVAILABLE" })
      .holds("a", [atMs - 10, 90_000])
      .tell("a", atMs, { kind: "lost", id: "a", why: "stolen" });
  assert.equal(verdict(lostAt(500), { recordsRevocations: true }).S4, undefined);
  assert.equal(verdict(lostAt(9_000), { recordsRevocations: true }).S4, 1);
});

test("a local stall explains only the losses of its own process", () => {
  const lost = (process: string, isLocal?: boolean) =>
    new Story()
      .holds("a", [10, 30_000])
      .tell(process, 20_000, { kind: "stalled", fromMs: 100, isLocal })
      .tell("a", 30_000, { kind: "lost", id: "a", why: "expired" });
  assert.deepEqual(verdict(lost("b")), {});
  assert.deepEqual(verdict(lost("a", true)), {});
  assert.deepEqual(verdict(lost("b", true)), { retention: 1 });
});

test("a short outage does not explain the loss of a long lease", () => {
  const lost = (toMs: number, breaksExclusion = false) =>
    new Story()
      .holds("a", [10, 30_000])
      .disturbed(10_000, toMs, breaksExclusion)
      .tell("a", 30_000, { kind: "lost", id: "a", why: "expired" });
  const strict = { survivesShortOutages: true };
  assert.deepEqual(verdict(lost(12_000)), {});
  assert.deepEqual(verdict(lost(12_000), {}, strict), { retention: 1 });
  assert.deepEqual(verdict(lost(12_000, true), {}, strict), {});
  assert.deepEqual(verdict(lost(21_000), {}, strict), {});
});

test("order: a request that has waited for promptMs is not overtaken", () => {
  const overtaken = (askMs: number) =>
    new Story()
      .holds("a", [10, 30_000])
      .releases("a", 2_000)
      .holds("c", [2_001, 30_000], { ask: askMs })
      .releases("c", 2_010)
      .holds("b", [2_011, 30_000], { ask: 20 });
  const fifo = { queueOrder: true };
  assert.deepEqual(verdict(overtaken(600)), {});
  assert.deepEqual(verdict(overtaken(600), {}, fifo), { order: 1 });
  assert.deepEqual(verdict(overtaken(400), {}, fifo), {});
  assert.deepEqual(verdict(overtaken(600).disturbed(1_000, 1_100), {}, fifo), {});
  assert.deepEqual(verdict(overtaken(600).tell("d", 500, { kind: "stalled", fromMs: 100 }), {}, fifo), {});
});

test("a group of indirect requests must make progress while none of them holds a lock", () => {
  const waited = (group: string | undefined, atMs: number) =>
    new Story()
      .tell("a", 10, requested("a", { indirect: true, group }))
      .tell("a", atMs, granted("a", 1))
      .releases("a", atMs + 1);
  const options = { passesOnWithinMs: 5_000 };
  assert.deepEqual(verdict(waited(undefined, 9_000), options), {});
  assert.deepEqual(verdict(waited("g", 900), options), {});
  assert.deepEqual(verdict(waited("g", 2_000), options), { "prompt-grant": 1 });
  assert.deepEqual(verdict(waited("g", 9_000), options), { "prompt-grant": 1, L1: 1 });
  const behindAnotherName = waited("g", 9_000)
    .tell("b", 1, requested("b", { name: "m", indirect: true, group: "g" }))
    .tell("b", 2, granted("b", 1))
    .releases("b", 8_990);
  assert.deepEqual(verdict(behindAnotherName, options), {});
});

test("coverage counts a case as waived even if nothing went wrong in it", () => {
  const held = () => new Story().holds("a", [10, 30_000]).releases("a", 20_000);
  const counts = (story: Story) => {
    const { S1, S4, retention, availability } = report(story, { coverage: true }).coverage;
    return [S1, S4, retention, availability].map(({ judged, waived }) => `${judged}/${waived}`).join(" ");
  };
  assert.equal(counts(held()), "1/0 1/0 1/0 1/0");
  assert.equal(counts(held().disturbed(100, 200)), "1/0 0/1 0/1 1/0");
  assert.equal(counts(held().disturbed(0, 200, true)), "0/1 0/1 0/1 0/1");
  assert.equal("coverage" in report(held()), false);
});
