/** The scripts' shortcuts: for a name with an exclusive holder, and for a batch of calls on one with several holders. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { loadScripts } from "../../../src/engines/redis/scripts.ts";
import { SEED } from "../../seed.ts";
import { IS_FULL_RUN } from "../../support/extent.ts";
import { exclusiveCommands, play, scriptsOf, settings } from "./random-commands.ts";
import { advance, stage } from "./script-stage.ts";

const SHORTCUT = /^local function (waitFirst|waitLast|handOff|renewLoneHolder)\(.*\)$/gm;

function withoutShortcuts(chosen) {
  const scripts = loadScripts(chosen);
  const general = ["request", "release", "renew"].map((name) => {
    const source = scripts[name].source.replaceAll(SHORTCUT, "$& do return false end");
    assert.notEqual(source, scripts[name].source);
    return [name, { source }];
  });
  return { ...scripts, ...Object.fromEntries(general) };
}

test("random commands give the same answers, wake-ups, writes and bytes with and without the shortcuts", async () => {
  // A shortcut between two calls on another name would let those share a queue, which can store other hints.
  const byName = (items) => items.toSorted((left, right) => left.key.localeCompare(right.key));
  const commands = exclusiveCommands.map((drawn) => drawn.map((each) => ({ ...each, items: byName(each.items) })));
  const property = fc.asyncProperty(settings, commands, async (chosen, drawn) => {
    const expected = await play(drawn, scriptsOf(withoutShortcuts, chosen));
    assert.deepEqual(await play(drawn, scriptsOf(loadScripts, chosen)), expected);
  });
  await fc.assert(property, { seed: SEED, numRuns: IS_FULL_RUN ? 3_000 : 100 });
});

test("exclusive waiters join, are granted and confirm without the general code", async () => {
  const { request, renew, release } = await stage({}, "k", (source) =>
    source.replace(/^local function openQueue\(.*\)$/m, "$& error('opened')"),
  );
  for (const id of "abcd") await request(id, { channel: "live", isDroppable: true });
  assert.match((await release("a")).published.at(-1), /^live g b$/);
  assert.match((await release("b", "1", "c 5000")).reply, /^r\d+$/);
  await release("c");
  assert.equal(typeof (await renew("d", 5_000, "live")).reply, "number");
  await advance(5_000);
  await assert.rejects(renew("d", 5_000, "live"), /opened/);
});

test("the calls of a batch on a name with several holders read and write its queue once", async () => {
  const { run, encode } = await stage();
  const ids = Array.from({ length: 60 }, (_, n) => `r${n}`);
  const terms = { mode: "shared", limit: 40, weight: 2 };
  const batch = async (script, args) => (await run(script, args, Array(args.length).fill("k"))).log;
  const logs = [
    await batch(
      "request",
      ids.map((id) => encode(id, terms)),
    ),
    await batch(
      "release",
      ids.slice(0, 30).map((id) => `${id}\x001\0\0me`),
    ),
  ];
  for (const log of logs) {
    assert.equal(log.filter((line) => line.startsWith("HSET")).length, 1);
    assert.ok(log.length < 3 * ids.length, `${log.length} commands`);
  }
});
