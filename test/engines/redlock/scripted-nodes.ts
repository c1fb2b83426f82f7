/** A deployment of three nodes whose calls the test answers. */
import { ReleaseRetries } from "../../../src/core/lease/release-retries.ts";
import { Removals } from "../../../src/core/lease/removals.ts";
import { AskedNodes } from "../../../src/engines/redlock/asked-nodes.ts";
import { RedlockGrant } from "../../../src/engines/redlock/grant.ts";
import { nodeLeaseMs, resolveOptions, undecidedMs } from "../../../src/engines/redlock/options.ts";
import { Renewals } from "../../../src/engines/redlock/renew.ts";
import { lockKey, NODE_KEY } from "../../../src/engines/redlock/scripts.ts";
import { Alarms } from "../../../src/runtime/alarms.ts";
import { instant } from "../../../src/runtime/clock.ts";
import { Timeouts } from "../../../src/runtime/timeouts.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { ScriptedCalls } from "../../core/scripted-calls.ts";

export const SETTINGS = resolveOptions(3, { nodeTimeoutMs: 100 });
export const START_MS = 90_000;
export const LEASE_MS = nodeLeaseMs(3_000, SETTINGS);
export const KEYS = [lockKey("x"), NODE_KEY];
export const DOWN = new Error("down");
export const OLD_MS = undecidedMs(SETTINGS);

export function scriptedNode(index) {
  const calls = new ScriptedCalls();
  return {
    index,
    calls,
    address: `node${index}`,
    connected: true,
    hasVote: true,
    isInStep: true,
    voteKey: "key",
    connection: { lastError: "refused" },
    call: ({ args, done: answered, failed }, withNext) =>
      void calls
        .method(args.length === 2 ? "release" : "vote")(args, withNext)
        .then(answered, failed),
    callWhenConnected: calls.method("later"),
    eval: (_, ...args) => calls.method("eval")(...args),
    evalAsVoter: (_, ...args) => calls.method("eval")(...args),
  };
}

export function stage() {
  const clock = new ManualClock({ monotonicMs: START_MS });
  const nodes = [0, 1, 2].map(scriptedNode);
  const group = {
    clock,
    alarms: new Alarms(clock),
    nodes,
    settings: SETTINGS,
    timeouts: new Timeouts(clock),
    nodeTimeMs: () => 5,
    isInStep: (node) => node.isInStep,
    hasQuorum: () => true,
    mayRecover: () => false,
    change: () => clock.settle(),
  };
  const grants = new Set();
  const parts = {
    group,
    releases: new ReleaseRetries(clock, new Alarms(clock)),
    renewals: new Renewals(group),
    releasing: new Removals(),
    abandoned: new Removals(),
    channel: "channel",
    add: (grant) => grants.add(grant),
    forget: (grant) => grants.delete(grant),
  };
  /** Answers one call on each node, in order, and returns the arguments of the first. */
  async function respond(name, results) {
    await clock.settle();
    const calls = await Promise.all(results.map((_, index) => nodes[index].calls.expect(name)));
    for (const [index, result] of results.entries()) await calls[index][0].answer(result);
    return calls[0][0].args;
  }
  const replies = (words, reply) => words.split(" ").map((word) => (word === "down" ? DOWN : reply(word)));
  const renewed = (words) =>
    respond(
      "eval",
      replies(words, (word) => ["ok", 0, 0, word]),
    );
  const transferred = (words) =>
    respond(
      "eval",
      replies(words, (word) => [word]),
    );
  const request = {
    name: "x",
    requestId: "id",
    leaseMs: LEASE_MS,
    client: "me",
    token: 7n,
    askedNodes: new AskedNodes(),
  };
  return { clock, nodes, group, parts, grants, request, respond, renewed, transferred };
}

export function granted(voters = [0, 1, 2], contended = false) {
  const staged = stage();
  const { clock, nodes, parts, request } = staged;
  for (const node of nodes) {
    request.askedNodes.asked(node);
    request.askedNodes.answered(node);
  }
  const lease = { from: instant(clock), ttlMs: 3_000 };
  const grant = new RedlockGrant(parts, { ...request, lease, voters: new Set(voters), contended });
  parts.add(grant);
  return { ...staged, grant };
}

export const busy = (held, holder = "") => ({ state: "busy", held, holder });

export function summary(result) {
  if (result?.state === "won") return [result.token, ...result.voters];
  return result?.state === "busy" ? busy(result.held, result.holder) : result;
}
