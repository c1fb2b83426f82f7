/** When the results of a draft may be trusted. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nextStep } from "../../../src/core/record/commit-policy.ts";

for (const [facts, step] of [
  [[], "read"],
  [["isCurrent"], "answer"],
  [["isCurrent", "mustGiveWay"], "answer"],
  [["isChanged"], "write"],
  [["isChanged", "isCurrent"], "write"],
  [["isChanged", "mustGiveWay"], "pause"],
  [["isChanged", "hasExpired"], "read"],
  [["isChanged", "hasExpired", "isCurrent"], "write"],
  [["isCurrent", "hasSwapInDoubt"], "write"],
  [["isCurrent", "hasSwapInDoubt", "mustGiveWay"], "pause"],
  [["isCurrent", "hasClaimedTurn"], "write"],
] as const) {
  test(`${facts.join(", ") || "an unchanged cached record"}: ${step}`, () => {
    assert.equal(nextStep(Object.fromEntries(facts.map((fact) => [fact, true]))), step);
  });
}
