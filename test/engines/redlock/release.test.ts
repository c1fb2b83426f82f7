import assert from "node:assert/strict";
import { test } from "node:test";
import { AskedNodes } from "../../../src/engines/redlock/asked-nodes.ts";
import { releaseVotes } from "../../../src/engines/redlock/release.ts";

test("a node whose deferred vote was cancelled does not count toward the majority of a release", async () => {
  const confirmed = [];
  const askedNodes = new AskedNodes();
  const nodes = ["a", "b", "c"].map((name) => ({
    call: ({ done }) => (confirmed.push(name), done()),
    callLater: () => {},
    cancel: () => true,
  }));
  for (const node of nodes.slice(0, 2)) {
    askedNodes.asked(node);
    askedNodes.answered(node);
  }
  askedNodes.asked(nodes[2], {});
  const release = { name: "n", requestId: "r", askedNodes, untilMs: Infinity, mode: ["wake"], inParts: true };
  await releaseVotes({ nodes, settings: { quorum: 2 } }, { release: (send) => send() }, release);
  assert.deepEqual(confirmed, ["a", "b"]);
});
