/** A transient collection replaces its table now and then, which no caller may notice. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { TransientMap, TransientSet } from "../../src/runtime/transient.ts";
import { SeededRandom } from "../faults/suite/random.ts";
import { SEED } from "../seed.ts";

test("random operations give the same results and the same order as on a Map and a Set", () => {
  const random = new SeededRandom(SEED);
  const [map, expectedMap, set, expectedSet] = [new TransientMap(), new Map(), new TransientSet(), new Set()];
  for (let step = 0; step < 5_000; step++) {
    const key = Math.floor(random.between(0, 20));
    if (random.chance(0.6)) {
      for (const each of [map, expectedMap]) each.set(key, step);
      for (const each of [set, expectedSet]) each.add(key);
    } else assert.deepEqual([map.delete(key), set.delete(key)], [expectedMap.delete(key), expectedSet.delete(key)]);
    const view = (each) => [each.size, each.has(key), [...each]];
    assert.deepEqual(
      [view(map), view(set), map.get(key)],
      [view(expectedMap), view(expectedSet), expectedMap.get(key)],
    );
  }
  const visited = [];
  map.forEach((value, key) => visited.push([key, value]));
  assert.deepEqual([visited, [...map.entries()]], [[...expectedMap], [...expectedMap]]);
  assert.deepEqual([...map.keys(), ...map.values()], [...expectedMap.keys(), ...expectedMap.values()]);
});

test("a map that becomes empty stays usable, also during an iteration", () => {
  const map = new TransientMap();
  map.set(0, "first");
  assert.deepEqual([map.delete(1), map.size, map.delete(0), map.size], [false, 1, true, 0]);
  map.set(0, "again");
  const seen = [];
  for (const key of map.keys()) {
    seen.push(key);
    map.delete(key);
    if (key < 2) map.set(key + 1, "next");
  }
  assert.deepEqual(seen, [0, 1, 2]);
});

test("an iteration sees the entries that are added and deleted during it, also across an await", async () => {
  const map = new TransientMap();
  map.set(0, "kept");
  const seen = [];
  for (const [key, value] of map) {
    seen.push(value);
    map.set("other", "deleted");
    map.delete("other");
    await Promise.resolve();
    if (key < 999) map.set(key + 1, "kept");
  }
  assert.deepEqual(seen, Array(1_000).fill("kept"));
});
