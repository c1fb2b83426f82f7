/** Assertions about a model: no interleaving violates its invariant, or an injected bug is found. */
import assert from "node:assert/strict";
import { explore, type Model } from "./explorer.ts";

export function holds(model: Model, atLeast: number): void {
  const { states, complete, violation, trace } = explore(model);
  assert.equal(violation, undefined, trace.join("\n"));
  assert.ok(complete, `${states} states and no end`);
  // A model with very few reachable states would pass trivially.
  assert.ok(states >= atLeast, `only ${states} states`);
}

export function breaks(model: Model, how: RegExp): void {
  const { states, violation, trace } = explore(model);
  assert.match(violation ?? `nothing in ${states} states`, how);
  assert.ok(trace.length > 5);
}
