/** Runs the functions of the guides' recipes, as printed, on several managers of one store. */
import assert from "node:assert/strict";
import { stripTypeScriptTypes } from "node:module";
import { test } from "node:test";
import { compileFunction } from "node:vm";
import { sleep } from "../../src/runtime/clock.ts";
import { createWorld, track } from "../core/unreliable-store.ts";
import { blocksOf } from "./examples.ts";

/** Returns the function `name` of `page` for each of three managers. `scope` has the other names that it uses. */
async function replicasOf(join, page, name, scope = {}) {
  const [source] = new RegExp(`^async function ${name}\\b[^]*?^}`, "m").exec(blocksOf(page, "ts").join("\n"));
  const create = compileFunction(`${stripTypeScriptTypes(source)}; return ${name};`, ["locks", ...Object.keys(scope)]);
  const members = await Promise.all([join(), join(), join()]);
  return members.map(({ locks }) => create(locks, ...Object.values(scope)));
}

test("a rotating token is exchanged once for each rejection, and no caller receives its rejected token", async () => {
  const { clock, join } = createWorld();
  let saved = { access: 1, refresh: 1 };
  const used = [];
  const replicas = await replicasOf(join, "docs/guide/single-flight.md", "replaceToken", {
    loadTokens: async () => saved,
    saveTokens: (_account, tokens) => sleep(clock, 10).then(() => (saved = tokens)),
    exchange: async (refresh) => {
      used.push(refresh);
      await sleep(clock, 100);
      return { access: refresh + 1, refresh: refresh + 1 };
    },
  });
  // The last caller has seen the next token rejected too, while the others still wait.
  const calls = [1, 1, 1, 1, 1, 1, 2].map((rejected, n) => track(replicas[n % 3]("acme", rejected)));
  await clock.advance(1_000);
  assert.deepEqual(used, [1, 2]);
  assert.deepEqual(
    calls.map(({ value }) => value),
    [2, 2, 2, 2, 2, 2, 3],
  );
});

test("a burst during a run causes one more run, which starts after its last call, also if the first fails", async () => {
  const { clock, join } = createWorld();
  const firstMs = clock.monotonicMs();
  const starts = [];
  const replicas = await replicasOf(join, "docs/guide/lock-types.md", "requestSync", {
    sync: async () => {
      starts.push(clock.monotonicMs() - firstMs);
      await sleep(clock, 1_000);
      if (starts.length === 1) throw new Error("failed");
    },
  });
  const calls = [];
  for (let n = 0; n < 15; n++) {
    calls.push(track(replicas[n % 3]("acme")));
    await clock.advance(n === 0 ? 150 : 100);
  }
  await clock.advance(5_000);
  assert.deepEqual(starts, [0, 1_000, 2_000]);
  const outcomes = calls.map(({ status, value }) => (status === "resolved" ? value : "failed"));
  assert.deepEqual(outcomes, ["failed", "ran", ...Array(8).fill("joined"), "ran", ...Array(4).fill("joined")]);
});

test("the rate limit admits ten calls in each second, although each takes three", async () => {
  const { clock, join } = createWorld();
  const replicas = await replicasOf(join, "docs/guide/lock-types.md", "limited");
  const starts = [];
  const call = () => {
    starts.push(clock.monotonicMs());
    return sleep(clock, 3_000);
  };
  for (let n = 0; n < 90; n++) track(replicas[n % 3](call));
  await clock.advance(8_900);
  assert.equal(starts.length, 90);
  for (let n = 10; n < starts.length; n++) assert(starts[n] - starts[n - 10] >= 1_000, `call ${n}`);
});
