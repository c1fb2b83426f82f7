/** Each strict check reports a minimal history, and accepts the same history once it has an explanation. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkHistory, countByPromise, type Impact } from "../../../engine-kit/history/index.ts";
import { Story } from "./story.ts";

const strict = { leaseMs: 30_000, promptMs: 500, processOrder: true, evictionNoticeMs: 500 };
const verdict = (story: Story) => countByPromise(checkHistory(story.until(200_000).history, { strict }).violations);

function fault(story: Story, fromMs: number, toMs: number, impact: Impact): Story {
  story.tell("judge", fromMs, { kind: "disturbed", fault: "f", what: "a fault", breaksExclusion: false, impact });
  return story.tell("judge", toMs, { kind: "calmed", fault: "f" });
}

const released = () => new Story().holds("a", [10, 30_000]).releases("a", 100, 105);
const handoffAt = (atMs: number, story = released()) =>
  story.holds("b", [atMs, atMs + 30_000], { ask: 50 }).releases("b", atMs + 1);

test("prompt-grant: a handoff that waits for a keep-alive is reported, also in a degraded state", () => {
  assert.deepEqual(verdict(handoffAt(600)), {});
  assert.deepEqual(verdict(handoffAt(3_400)), { "prompt-grant": 1 });
  assert.deepEqual(verdict(fault(handoffAt(3_400), 0, 9_000, "none")), { "prompt-grant": 1 });
  assert.deepEqual(verdict(fault(handoffAt(3_400), 0, 3_000, "delay")), {});
});

test("prompt-grant: stalls are discounted by their length, and overlapping stalls count once", () => {
  const stalled = (story: Story, toMs: number) => story.tell("c", toMs, { kind: "stalled", fromMs: 200 });
  assert.deepEqual(verdict(stalled(handoffAt(3_400), 3_100)), {});
  assert.deepEqual(verdict(stalled(stalled(handoffAt(3_400), 2_000), 2_100)), { "prompt-grant": 1 });
});

test("prompt-grant: a killed or paused waiter, and a set, may block the queue", () => {
  const withWaiter = () => handoffAt(3_400).asks("c", 20);
  assert.deepEqual(verdict(withWaiter().tell("judge", 60, { kind: "killed", victim: "c" })), {});
  assert.deepEqual(verdict(withWaiter().tell("judge", 60, { kind: "stopped", victim: "c" })), {});
  const member = { kind: "requested", id: "c", name: "n", mode: "exclusive", limit: 1, indirect: true } as const;
  assert.deepEqual(verdict(handoffAt(3_400).tell("c", 20, member)), {});
  assert.deepEqual(verdict(withWaiter().tell("c", 60, { kind: "refused", id: "c", why: "LOCK_TIMEOUT" })), {
    "prompt-grant": 1,
  });
});

test("prompt-grant: a minimum hold that began during a pause may outlast it", () => {
  const paused = (grantedAtMs: number) =>
    handoffAt(grantedAtMs)
      .tell("c", 20, { kind: "requested", id: "c", name: "n", mode: "exclusive", limit: 1, minHoldMs: 2_000 })
      .tell("judge", 60, { kind: "stopped", victim: "c" })
      .tell("judge", 12_000, { kind: "resumed", victim: "c" })
      .tell("c", grantedAtMs, { kind: "refused", id: "c", why: "LOCK_TIMEOUT" });
  assert.deepEqual(verdict(paused(14_000)), {});
  assert.deepEqual(verdict(paused(15_000)), { "prompt-grant": 1 });
});

test("a minimum hold ends neither early nor late", () => {
  const kept = () =>
    new Story()
      .tell("a", 9, { kind: "requested", id: "a", name: "n", mode: "exclusive", limit: 1, minHoldMs: 1_000 })
      .tell("a", 10, { kind: "granted", id: "a", token: "1", untilMs: 30_000 })
      .releases("a", 100);
  assert.deepEqual(verdict(handoffAt(1_020, kept())), {});
  assert.deepEqual(verdict(handoffAt(900, kept())), { "min-hold": 1 });
  assert.deepEqual(verdict(handoffAt(3_400, kept())), { "prompt-grant": 1 });
});

test("release: a minimum hold may last 1% longer, because the store's clock measures it", () => {
  const busy = (atMs: number) =>
    new Story()
      .tell("a", 9, { kind: "requested", id: "a", name: "n", mode: "exclusive", limit: 1, minHoldMs: 10_000 })
      .tell("a", 10, { kind: "granted", id: "a", token: "1", untilMs: 30_000 })
      .releases("a", 100)
      .asks("b", atMs)
      .tell("b", atMs + 2, { kind: "refused", id: "b", why: "busy" });
  assert.deepEqual(verdict(busy(10_100)), {});
  assert.deepEqual(verdict(busy(10_120)), { release: 1 });
});

test("release: a lock is not busy after its release has resolved, even if the process exits", () => {
  const busy = (atMs: number) => released().asks("b", atMs).tell("b", 110, { kind: "refused", id: "b", why: "busy" });
  assert.deepEqual(verdict(busy(103)), {});
  assert.deepEqual(verdict(busy(107)), { release: 1 });
  assert.deepEqual(verdict(busy(107).tell("judge", 106, { kind: "killed", victim: "a" })), { release: 1 });
  assert.deepEqual(verdict(busy(107).tell("a", 99, { kind: "reserving", id: "a", forMs: 1_000 })), {});
});

test("reads: a holder is reported while it holds, and not after its release", () => {
  const read = (fromMs: number, toMs: number, ...tokens: string[]) =>
    verdict(released().tell("b", toMs, { kind: "observed", name: "n", source: "query", fromMs, tokens }));
  assert.deepEqual(read(20, 30, "10"), {});
  assert.deepEqual(read(20, 30), { reads: 1 });
  assert.deepEqual(read(90, 101), {});
  assert.deepEqual(read(104, 110, "10"), {});
  assert.deepEqual(read(106, 110, "10"), { reads: 1 });
});

test("retention: only an outage, a pause or a long stall explains a lost lock", () => {
  const lost = () => new Story().holds("a", [10, 30_000]).tell("a", 30_000, { kind: "lost", id: "a", why: "expired" });
  assert.deepEqual(verdict(fault(lost(), 5_000, 9_000, "delay")), { retention: 1 });
  assert.deepEqual(verdict(fault(lost(), 5_000, 9_000, "outage")), {});
  assert.deepEqual(verdict(lost().tell("judge", 60, { kind: "stopped", victim: "a" })), {});
  assert.deepEqual(verdict(lost().tell("a", 20_000, { kind: "stalled", fromMs: 100 })), {});
  assert.deepEqual(verdict(lost().tell("a", 200, { kind: "stalled", fromMs: 100 })), { retention: 1 });
});

test("availability: a request does not fail in a degraded state", () => {
  const failed = () => new Story().asks("a", 10).tell("a", 20, { kind: "refused", id: "a", why: "ENGINE_UNAVAILABLE" });
  assert.deepEqual(verdict(fault(failed(), 0, 100, "none")), { availability: 1 });
  assert.deepEqual(verdict(fault(failed(), 0, 100, "delay")), {});
});

test("availability: only a wait that is shorter than a prompt response may end without one", () => {
  const ended = (atMs: number, reason: string) => {
    const message = `the store was still unavailable after waiting ${atMs - 10} ms: ${reason}`;
    return new Story().asks("a", 10).tell("a", atMs, { kind: "refused", id: "a", why: "ENGINE_UNAVAILABLE", message });
  };
  assert.deepEqual(verdict(ended(20, "the store has not answered")), {});
  assert.deepEqual(verdict(ended(20, "connection refused")), { availability: 1 });
  assert.deepEqual(verdict(ended(20, "the store has stopped responding")), { availability: 1 });
  assert.equal(verdict(ended(5_000, "the store has not answered")).availability, 1);
});

test("availability: a store that has just resumed needs a fault shortly before the request", () => {
  const failed = (message: string) =>
    new Story().asks("a", 3_000).tell("a", 3_100, { kind: "refused", id: "a", why: "ENGINE_UNAVAILABLE", message });
  const resumed = "the store was unavailable until just before a wait of 100 ms ended";
  assert.deepEqual(verdict(fault(failed(resumed), 0, 2_900, "delay")), {});
  assert.deepEqual(verdict(fault(failed(resumed), 0, 1_500, "delay")), { availability: 1 });
  assert.deepEqual(verdict(fault(failed("connection refused"), 0, 2_900, "delay")), { availability: 1 });
});

test("process-order: only requests of one process are compared", () => {
  const overtaken = (process: string) =>
    new Story()
      .holds("a", [30, 40], { ask: 1, id: "first" })
      .holds(process, [10, 20], { ask: 1, id: "second" })
      .releases("a", 35, 35, "first")
      .releases(process, 15, 15, "second");
  assert.deepEqual(verdict(overtaken("a")), { "process-order": 1 });
  assert.deepEqual(verdict(overtaken("b")), {});
});

test("eviction: the holder is notified promptly, and overlaps the next holder only after the grace period", () => {
  const evicted = (noticedMs: number, graceMs = 0) =>
    new Story()
      .holds("a", [10, 30_000])
      .tell("b", 100, { kind: "evicting", eviction: "e", name: "n", token: "10", graceMs })
      .tell("b", 105, { kind: "evicted", eviction: "e", found: true })
      .tell("a", noticedMs, { kind: "lost", id: "a", why: "evicted" });
  assert.deepEqual(verdict(evicted(10_000)), { eviction: 1 });
  assert.deepEqual(verdict(handoffAt(110, evicted(200))), {});
  assert.deepEqual(verdict(handoffAt(110, evicted(200, 1_000))), { S1: 1 });
  const againAt = (atMs: number, graceMs: number) =>
    evicted(200, 1_000).tell("c", atMs, { kind: "evicting", eviction: "f", name: "n", token: "10", graceMs });
  assert.deepEqual(verdict(handoffAt(110, againAt(108, 1))), { S1: 1 }, "a second eviction changes nothing");
  assert.deepEqual(verdict(handoffAt(110, againAt(102, 1))), {}, "either of two concurrent ones takes effect");
  assert.deepEqual(verdict(handoffAt(110, againAt(108, 0))), {}, "a forced one ends the grace period");
  assert.deepEqual(verdict(handoffAt(110, againAt(150, 0))), { S1: 1 }, "but not before it starts");
  assert.deepEqual(verdict(handoffAt(300, evicted(200, 1_000))), { S1: 1 }, "a notified holder may still be working");
  assert.deepEqual(verdict(handoffAt(300, evicted(200, 1_000).releases("a", 290, 295))), {});
});

test("S1: a hold that has been ended keeps its name until its release or the end of its lease, unless that was forced", () => {
  const overlaps = (story: Story) => countByPromise(checkHistory(story.history).violations).S1 ?? 0;
  const ended = (why: string) => new Story().holds("a", [10, 30_000]).tell("a", 200, { kind: "lost", id: "a", why });
  for (const why of ["closing", "enclosing-lost"]) {
    assert.equal(overlaps(handoffAt(300, ended(why))), 1, why);
    assert.equal(overlaps(handoffAt(300, ended(why).releases("a", 290, 295))), 0, why);
    assert.equal(overlaps(handoffAt(30_001, ended(why))), 0, why);
  }
  assert.equal(overlaps(handoffAt(300, ended("closed"))), 0);
  const limited = (ttlMs: number) =>
    new Story()
      .tell("a", 5, { kind: "requested", id: "a", name: "n", mode: "exclusive", limit: 1, ttlMs, maxHoldMs: 1_000 })
      .tell("a", 10, { kind: "granted", id: "a", token: "10", untilMs: 1_010 })
      .tell("a", 1_010, { kind: "lost", id: "a", why: "max-hold" });
  assert.equal(overlaps(handoffAt(2_000, limited(30_000))), 1);
  assert.equal(overlaps(handoffAt(2_011, limited(30_000))), 0, "maxHoldMs reserves the name for at most as long again");
  assert.equal(overlaps(handoffAt(1_100, limited(300))), 0, "and not beyond the lease");
});

test("a renewal with a shorter lease moves the deadline forward", () => {
  const next = () => new Story().holds("a", [10, 30_000]).holds("b", [2_000, 3_000]);
  assert.deepEqual(verdict(next()), { S1: 1 });
  assert.deepEqual(verdict(next().tell("a", 100, { kind: "renewing", id: "a", ttlMs: 1_000 })), {});
});

test("job-once and campaign", () => {
  const ran = (period: string) =>
    new Story().tell("a", 1, { kind: "ran", job: "j", period: "1" }).tell("b", 2, { kind: "ran", job: "j", period });
  assert.deepEqual(verdict(ran("2")), {});
  assert.deepEqual(verdict(ran("1")), { "job-once": 1 });
  assert.deepEqual(verdict(new Story().tell("a", 1, { kind: "abandoned", name: "n", why: "CONFIG" })), { campaign: 1 });
});

test("a fault can restart the session of a killed holder", () => {
  const story = new Story().holds("a", [10, 30_000]).tell("judge", 100, { kind: "killed", victim: "a" });
  const { history } = fault(handoffAt(55_000, story), 20_000, 25_000, "delay");
  const found = (faultsRestartLeases: boolean) =>
    checkHistory(history, { strict: { ...strict, faultsRestartLeases } }).violations.length;
  assert.deepEqual([found(false), found(true)], [1, 0]);
});
