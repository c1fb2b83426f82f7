/** The Redis engine with its Lua scripts, over a simulated driver and network. */
import { test } from "node:test";
import { scaled } from "../support/extent.ts";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import { admitsOneReaderTooMany, reordersRequests, withBug } from "./injected-bugs.ts";
import { redisWorld } from "./worlds/redis.ts";

const SEEDS = scaled(35);

test(`${SEEDS} seeds violate nothing`, () => assertSeedsPass(redisWorld(), SEEDS));

test("the same seed gives the same history", () => assertDeterministic(redisWorld()));

test("injected bug: one permit too many", () =>
  assertFound(withBug(redisWorld(), admitsOneReaderTooMany), /^S1/, { workloads: ["crowd"], conditions: [] }));

test("injected bug: the requests of one process are reordered", () =>
  assertFound(withBug(redisWorld(), reordersRequests), /^process-order/, { workloads: ["race"], conditions: [] }));
