/** Tests the checker on small, explicit histories. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Story } from "./story.ts";

const story = (): Story => new Story();

void describe("S1", () => {
  void test("consecutive holds do not overlap, even at the same instant", () => {
    const told = story().holds("a", [10, 500]).releases("a", 40).holds("b", [40, 600]).releases("b", 50);
    assert.deepEqual(told.verdict(), {});
  });

  void test("two exclusive holders overlap", () => {
    const told = story().holds("a", [10, 500]).holds("b", [20, 600]).releases("a", 30).releases("b", 50);
    assert.deepEqual(told.verdict(), { S1: 1 });
  });

  void test("a hold ends at its deadline, even if it is released later", () => {
    const told = story().holds("a", [10, 100]).holds("b", [100, 600]).releases("a", 300).releases("b", 310);
    assert.deepEqual(told.verdict(), {});
  });

  void test("uses the renewed deadline", () => {
    const told = story()
      .holds("a", [10, 100])
      .tell("a", 60, { kind: "held", id: "a", untilMs: 160 })
      .holds("b", [120, 600]);
    assert.deepEqual(told.releases("a", 300).releases("b", 310).verdict(), { S1: 1 });
  });

  void test("a hold ends when its process is killed, and when it is lost", () => {
    const told = story().holds("a", [10, 500]).tell("judge", 20, { kind: "killed", victim: "a" });
    told.holds("b", [30, 500]).tell("b", 40, { kind: "lost", id: "b", why: "stolen" });
    assert.deepEqual(told.holds("c", [50, 500]).releases("b", 60).releases("c", 60).verdict(), {});
  });

  void test("a paused holder counts as holding until its deadline", () => {
    const told = story().holds("a", [10, 500]).tell("judge", 20, { kind: "stopped", victim: "a" });
    assert.deepEqual(told.holds("b", [30, 500]).releases("b", 60).until(70).verdict(), { S1: 1 });
  });

  void test("readers may overlap, but a writer may not overlap them", () => {
    const shared = true;
    const readers = story().holds("a", [10, 500], { shared }).holds("b", [20, 500], { shared });
    readers.releases("a", 40).releases("b", 60);
    assert.deepEqual(readers.verdict(), {});
    assert.deepEqual(readers.holds("c", [50, 500]).releases("c", 90).verdict(), { S1: 1 });
  });

  void test("three holders of two permits are a violation", () => {
    const told = story();
    for (const [index, who] of ["a", "b", "c"].entries()) told.holds(who, [10 + index, 500], { limit: 2 });
    assert.deepEqual(told.releases("a", 30).releases("b", 30).releases("c", 30).verdict(), { S1: 1 });
  });

  void test("the smallest limit among all holders applies", () => {
    const told = story().holds("a", [10, 500], { limit: 1 }).holds("b", [20, 500], { limit: 5 });
    assert.deepEqual(told.releases("a", 30).releases("b", 30).verdict(), { S1: 1 });
  });

  void test("an overlap during a fault that violates an assumption is excused and reported separately", () => {
    const told = story().disturbed(5, 200, true).holds("a", [10, 500]).holds("b", [20, 600]);
    told.releases("a", 30).releases("b", 50);
    assert.deepEqual(told.verdict(), {});
    assert.equal(told.excused(), 1);
  });

  void test("a fault that breaks no assumption excuses nothing", () => {
    const told = story().disturbed(5, 200).holds("a", [10, 500]).holds("b", [20, 600]);
    assert.deepEqual(told.releases("a", 30).releases("b", 50).verdict(), { S1: 1 });
  });

  void test("a holder without a deadline overlaps the next holder", () => {
    const told = story().holds("a", [10, null], { token: null }).holds("b", [900, null], { token: null });
    assert.deepEqual(told.releases("a", 950).releases("b", 990).verdict(), { S1: 1 });
  });
});

void describe("S2", () => {
  const pair = (first: number, second: number): Story =>
    story()
      .holds("a", [10, 500], { token: first })
      .releases("a", 20)
      .holds("b", [40, 500], { token: second })
      .releases("b", 50);

  void test("increasing tokens pass, and repeated or decreasing ones fail", () => {
    assert.deepEqual(pair(7, 8).verdict(), {});
    assert.deepEqual(pair(7, 7).verdict(), { S2: 1 });
    assert.deepEqual(pair(8, 7).verdict(), { S2: 1 });
  });

  void test("the later of two holders must have the higher token, even if it was already waiting", () => {
    const told = story().holds("a", [10, 500], { token: 8 }).releases("a", 20);
    assert.deepEqual(told.holds("b", [40, 500], { token: 7, ask: 5 }).releases("b", 50).verdict(), { S2: 1 });
  });

  void test("readers that were granted together may be notified in any order", () => {
    const told = story().holds("a", [10, 500], { token: 8, shared: true });
    told.holds("b", [12, 500], { token: 7, shared: true, ask: 5 }).releases("a", 20).releases("b", 20);
    assert.deepEqual(told.verdict(), {});
  });

  void test("no fault excuses a token that decreases in real time", () => {
    assert.deepEqual(pair(8, 7).disturbed(1, 100, true).verdict(), { S2: 1 });
  });

  void test("tokens of different names are independent", () => {
    const told = story().holds("a", [10, 500], { token: 8 }).releases("a", 20);
    assert.deepEqual(told.holds("b", [40, 500], { token: 7, name: "m" }).releases("b", 50).verdict(), {});
  });
});

void describe("S3", () => {
  const paused = (): Story => story().holds("a", [10, 100]).holds("b", [150, 500]);
  const ended = (told: Story): Story => told.releases("a", 400).releases("b", 400);

  void test("a stale write must be rejected", () => {
    assert.deepEqual(ended(paused().writes("b", 160, "w1", true).writes("a", 200, "w2", false)).verdict(), {});
    assert.deepEqual(ended(paused().writes("b", 160, "w1", true).writes("a", 200, "w2", true)).verdict(), { S3: 1 });
  });

  void test("concurrent writes are checked against the resource's final state", () => {
    const told = (): Story => ended(paused().writes("b", 160, "w1", true).writes("a", 160.5, "w2", true));
    assert.deepEqual(told().remembered(450, "w2", "w1").verdict(), {});
    assert.deepEqual(told().remembered(450, "w1", "w2").verdict(), { S3: 1 });
  });

  void test("accepted writes must be stored, rejected ones must not, and unanswered ones may be", () => {
    const told = (): Story =>
      ended(paused().writes("b", 160, "w1", true).writes("b", 170, "w2").writes("a", 200, "w3", false));
    assert.deepEqual(told().remembered(450, "w1").verdict(), {});
    assert.deepEqual(told().remembered(450, "w1", "w2").verdict(), {});
    assert.deepEqual(told().remembered(450, "w2").verdict(), { S3: 1 });
    assert.deepEqual(told().remembered(450, "w1", "w1").verdict(), { S3: 1 });
    assert.deepEqual(told().remembered(450, "w1", "w9").verdict(), { S3: 1 });
    assert.deepEqual(told().remembered(450, "w3", "w1").verdict(), { S3: 1 });
  });

  void test("without tokens, the order of the grants decides", () => {
    const told = story().holds("a", [10, 100], { token: null }).holds("b", [150, 500], { token: null });
    assert.deepEqual(ended(told.writes("b", 160, "w1", true).writes("a", 200, "w2", true)).verdict(), { S3: 1 });
  });
});

void describe("S4", () => {
  const lost = (why: string, atMs: number): Story =>
    story().holds("a", [10, 500]).tell("a", atMs, { kind: "lost", id: "a", why }).releases("a", 600);

  void test("a nested lock may end with its enclosing lock, but not without it", () => {
    const nested = (outerLostMs: number): Story =>
      story()
        .holds("a", [5, 500], { id: "outer", name: "outer" })
        .holds("a", [10, 500])
        .tell("a", outerLostMs, { kind: "lost", id: "outer", why: "max-hold" })
        .tell("a", 200, { kind: "lost", id: "a", why: "enclosing-lost" })
        .releases("a", 600)
        .releases("a", 600, 600, "outer");
    assert.deepEqual(nested(199).verdict(), {});
    assert.deepEqual(nested(50).verdict(), { S4: 1 });
    assert.deepEqual(nested(300).verdict(), { S4: 1 });
  });

  void test("a loss at the deadline is valid, and an earlier one is not", () => {
    assert.deepEqual(lost("expired", 500).verdict(), {});
    assert.deepEqual(lost("expired", 200).verdict(), { S4: 1 });
  });

  void test("an early loss is excused if it was intended or a fault was active", () => {
    assert.deepEqual(lost("evicted", 200).verdict(), {});
    assert.deepEqual(lost("session", 200).disturbed(150, 160).verdict(), {});
  });
});

void describe("L1 and L5", () => {
  void test("a free lock that is not granted is reported", () => {
    const told = (servedMs: number): Story =>
      story().holds("a", [10, 500]).asks("b", 20).releases("a", 30).tell("b", servedMs, grantOf("b"));
    assert.deepEqual(told(900).releases("b", 5_000).verdict(), {});
    assert.deepEqual(told(1_100).releases("b", 5_000).verdict(), { L1: 1 });
  });

  void test("time during a fault is not counted", () => {
    const told = story().holds("a", [10, 500]).asks("b", 20).releases("a", 30).tell("b", 1_900, grantOf("b"));
    assert.deepEqual(told.disturbed(900, 1_000).releases("b", 5_000).verdict(), {});
  });

  void test("a lost permit is reported although other permits are granted", () => {
    const told = story().asks("w", 15, { mode: "shared", limit: 2 });
    for (let turn = 0; turn < 9; turn++)
      told
        .holds("a", [10 + 200 * turn, 5_000], { limit: 2, id: `a${turn}` })
        .releases("a", 205 + 200 * turn, undefined, `a${turn}`);
    told.tell("w", 2_000, grantOf("w")).releases("w", 2_010);
    assert.deepEqual(told.verdict(), { L1: 1 });
  });

  /** Requests overlap, and each is granted in order after 300 ms and released at once. */
  function slowGrants(limit: number): Story {
    const told = story();
    for (let atMs = 400; atMs < 3_000; atMs += 200)
      told.holds(`a${atMs}`, [atMs, 9_000], { limit, ask: atMs - 300 }).releases(`a${atMs}`, atMs + 5);
    return told;
  }

  void test("a semaphore whose holds are shorter than its handoffs is as valid as a mutex", () => {
    for (const limit of [1, 3]) assert.deepEqual(slowGrants(limit).verdict(), {});
  });

  void test("a permit that stays unused beside a holder is reported although waiters are served in order", () => {
    const told = slowGrants(3).holds("long", [10, 9_000], { limit: 3 }).releases("long", 3_000);
    assert.deepEqual(told.verdict(), { L1: 1 });
  });

  void test("a succession of readers is valid, but a compatible reader that keeps waiting is reported", () => {
    const told = story();
    const shared = true;
    for (let turn = 0; turn < 20; turn++) {
      const id = `a${turn}`;
      told
        .holds("a", [10 + 100 * turn, 9_000], { shared, ask: 5 + 100 * turn, id })
        .releases("a", 108 + 100 * turn, undefined, id);
      const other = `b${turn}`;
      told.holds("b", [60 + 100 * turn, 9_000], { shared, ask: 9 + 100 * turn, id: other });
      told.releases("b", 108 + 100 * turn, undefined, other);
    }
    assert.deepEqual(told.verdict(), {});
    told.asks("w", 300, { mode: "shared", limit: null }).tell("w", 1_509, grantOf("w", 1_509)).releases("w", 1_510);
    assert.deepEqual(told.verdict(), { L1: 1 });
  });

  void test("a paused process does not count as waiting", () => {
    const told = story().holds("a", [10, 500]).asks("b", 20).releases("a", 30);
    told.tell("judge", 40, { kind: "stopped", victim: "b" }).tell("judge", 4_000, { kind: "resumed", victim: "b" });
    assert.deepEqual(told.tell("b", 4_500, grantOf("b")).releases("b", 5_000).verdict(), {});
  });

  void test("a request or release that never settles is reported", () => {
    assert.deepEqual(story().holds("a", [10, 500]).asks("b", 20).releases("a", 400).until(600).verdict(), { L5: 1 });
    const told = story().holds("a", [10, 500]).tell("a", 20, { kind: "releasing", id: "a" }).until(600);
    assert.deepEqual(told.verdict(), { L5: 1 });
  });

  void test("a killed process's requests need not settle", () => {
    const told = story().holds("a", [10, 500]).asks("b", 20).releases("a", 400);
    assert.deepEqual(told.tell("judge", 450, { kind: "killed", victim: "b" }).until(600).verdict(), {});
  });
});

void describe("order", () => {
  const three = (first: string, second: string): Story =>
    story()
      .holds("a", [10, 500])
      .asks("b", 20)
      .tell("b", 25, { kind: "queued", id: "b" })
      .asks("c", 30)
      .releases("a", 40)
      .tell(first, 50, grantOf(first, 51))
      .releases(first, 60)
      .tell(second, 70, grantOf(second, 71))
      .releases(second, 80);

  void test("requests are granted in FIFO order", () => {
    assert.deepEqual(three("b", "c").verdict(), {});
    assert.deepEqual(three("c", "b").verdict(), { order: 1 });
  });
});

function grantOf(id: string, token = 999_999): { kind: "granted"; id: string; token: string; untilMs: number } {
  return { kind: "granted", id, token: String(token), untilMs: 99_999 };
}

void test("L1: readers that the store granted after a reader do not overtake it by arriving first", () => {
  const verdict = (token) => {
    const story = new Story().until(2_000);
    const reads = (id, askedAtMs, atMs, token) =>
      story
        .tell(id, askedAtMs, { kind: "requested", id, name: "n", mode: "shared", limit: null })
        .tell(id, atMs, { kind: "granted", id, token: String(token), untilMs: 2_000 });
    story.holds("writer", [1, 1_500]);
    reads("victim", 5, 1_600, token);
    for (let n = 1; n <= 17; n++) reads(`p${n}`, 10 + n, 1_500 + n, 100 + n);
    return story.verdict({ passesOnWithinMs: 1_000, fifoPeriods: [{ fromMs: 0, toMs: Infinity }] }).L1;
  };
  assert.equal(verdict(100), undefined);
  assert.equal(verdict(200), 1);
});

void test("L1: a waiter that later requests keep overtaking is reported on a FIFO engine", () => {
  const overtaken = (times, ask?) => {
    const story = new Story().asks("victim", 5).until(2_000);
    for (let n = 1; n <= times; n++) story.holds(`p${n}`, [n * 100, n * 100 + 90], { ask });
    return story;
  };
  const options = { passesOnWithinMs: 1_000, fifoPeriods: [{ fromMs: 0, toMs: Infinity }] };
  assert.deepEqual(overtaken(17).verdict(options), { L1: 1 });
  assert.deepEqual(overtaken(17).verdict({ passesOnWithinMs: 1_000 }), {});
  for (const story of [
    overtaken(16),
    overtaken(17, 0),
    overtaken(17).disturbed(900, 1_100),
    overtaken(17).tell("judge", 500, { kind: "stopped", victim: "victim" }),
  ])
    assert.deepEqual(story.verdict(options), {});
});
