/** A request that does not wait must not take the votes of its own unanswered attempt for a holder. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { AttemptLimiter } from "../../../src/engines/redlock/attempt-limiter.ts";
import { Acquisition } from "../../../src/engines/redlock/request.ts";
import { observe } from "../../core/scripted-calls.ts";
import { DOWN, OLD_MS, stage } from "./scripted-nodes.ts";

const OWN_VOTE = `busy|${OLD_MS}|channel|`;

/**
 * Node 0 is down, so node 1 and node 2 are both needed. Neither answers the first attempt. Node 2 then answers
 * `laterVotes` in turn, and repeats the last one.
 */
async function tryAcquire(laterVotes, holds = false) {
  const { clock, nodes, group, parts } = stage();
  Object.assign(nodes[0], { hasVote: false, connected: false });
  for (const [node, votes] of [
    [nodes[1], [DOWN, "7"]],
    [nodes[2], [DOWN, ...laterVotes]],
  ]) {
    node.call = ({ args, done, failed }) => {
      const isRelease = args.length === 2;
      const answer = isRelease ? "0" : votes.length > 1 ? votes.shift() : votes[0];
      queueMicrotask(() => (answer === DOWN ? failed(answer) : done(answer)));
    };
  }
  Object.assign(group, { configError: async () => {}, outage: (message) => ({ message, passes: false }) });
  Object.assign(parts, { limiter: new AttemptLimiter(), holds: () => holds });
  const spec = { name: "x", ttlMs: 3_000, graceMs: 0, client: {} };
  const outcome = observe(new Acquisition(parts, spec, undefined).once());
  await clock.advance(5_000);
  return outcome;
}

test("the request gets the lock once its earlier vote is released", async () => {
  const { value } = await tryAcquire([OWN_VOTE, OWN_VOTE, OWN_VOTE, "7"]);
  assert.equal(value?.token, 7n);
});

test("a vote that is never released is an outage, not a busy lock", async () => {
  const { error } = await tryAcquire([OWN_VOTE]);
  assert.equal(error?.code, "ENGINE_UNAVAILABLE");
});

test("a holder in this or another process still makes the lock busy", async () => {
  assert.equal((await tryAcquire([OWN_VOTE], true)).value, null);
  assert.equal((await tryAcquire([`busy|${OLD_MS}|other|`])).value, null);
});

test("retries for its own vote do not use up those for split votes", async () => {
  const splitVote = "busy|0|other|";
  const { value } = await tryAcquire([...Array(8).fill(OWN_VOTE), ...Array(8).fill(splitVote), "7"]);
  assert.equal(value?.token, 7n);
});
