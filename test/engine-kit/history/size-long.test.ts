/** Long histories are checked quickly. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { HistoryEvent } from "../../../engine-kit/history/event.ts";
import { checkHistory } from "../../../engine-kit/history/index.ts";
import { ValidWorld } from "./world.ts";

void test("checks a history of 200,000 events with contention on successive names", () => {
  const piece = new ValidWorld(7, 20_000).events.filter(({ kind }) => kind !== "applied");
  const spanMs = (piece.at(-1)?.atMs ?? 0) + 5_000;
  const events: HistoryEvent[] = [];
  for (let copy = 0; events.length < 200_000; copy++) {
    for (const event of piece) {
      const moved: Record<string, unknown> = { ...event, atMs: event.atMs + copy * spanMs };
      for (const key of ["id", "process", "victim", "write"])
        if (key in moved) moved[key] = `${copy}:${String(moved[key])}`;
      if (typeof moved["token"] === "string")
        moved["token"] = String(BigInt(moved["token"]) + BigInt(copy) * 1_000_000n);
      if (typeof moved["untilMs"] === "number") moved["untilMs"] += copy * spanMs;
      events.push(moved as unknown as HistoryEvent);
    }
  }
  const before = process.cpuUsage();
  const report = checkHistory(events, { passesOnWithinMs: 2_000, complete: true });
  assert.deepEqual(report.violations, []);
  assert.ok(report.grants > 25_000, `${report.grants} grants`);
  // CPU time does not depend on the load. A quadratic checker would need minutes.
  assert.ok(process.cpuUsage(before).user < 20e6);
});
