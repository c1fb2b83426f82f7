/** A granted node on a scripted client: its renewal, its watch and the end of its session. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { NodeGrant } from "../../../src/engines/zookeeper/grant.ts";
import { observe } from "../../core/scripted-calls.ts";
import { failure, notify, stage, STAT, UNREACHABLE } from "./scripted-session.ts";

function granted() {
  const staged = stage();
  const node = { lockName: "x", path: "/r/x/n", czxid: 7n, remove: staged.calls.method("remove") };
  const grant = new NodeGrant(staged.session, node);
  const losses = [];
  grant.onLoss((reason) => losses.push(reason));
  return { ...staged, node, grant, losses };
}

test("a renewal confirms only the node that was granted", async () => {
  for (const [result, reason] of [
    [STAT],
    [UNREACHABLE],
    [null, "evicted"],
    [{ czxid: 8n }, "evicted"],
    [failure("SESSION_EXPIRED"), "session"],
  ]) {
    const { calls, grant, losses } = granted();
    const renewal = observe(grant.renew());
    await calls.answer("check");
    await calls.answer("exists", result);
    assert.deepEqual([renewal.state, losses[0]], [result === STAT ? "fulfilled" : "rejected", reason]);
    if (reason !== undefined) await assert.rejects(grant.renew(), { reason });
    void grant.release();
    await calls.expect(...(reason === undefined ? ["remove"] : []));
  }
});

test("a renewal does not read the node unless the member has caught up", async () => {
  for (const [error, code, reason] of [
    [UNREACHABLE, "ENGINE_UNAVAILABLE"],
    [failure("SESSION_EXPIRED"), "LOCK_LOST", "session"],
  ]) {
    const { calls, grant, losses } = granted();
    const renewal = observe(grant.renew());
    await calls.answer("check", error);
    assert.deepEqual([renewal.error?.code, losses[0]], [code, reason]);
    await calls.expect();
  }
});

test("a holder keeps watching its node through failures and writes, until it is deleted or replaced", async () => {
  for (const end of [
    async (read) => notify(read, "deleted"),
    (read) => read.answer(failure("NO_NODE")),
    (read) => read.answer({ stat: { czxid: 8n } }),
  ]) {
    for (const isReleased of [false, true]) {
      const { clock, calls, grant, losses } = granted();
      await clock.advance(49);
      await calls.expect();
      await clock.advance(1);
      await calls.answer("getData", UNREACHABLE);
      await clock.advance(1_000);
      const [first] = await calls.expect("getData");
      await first.answer({ stat: STAT });
      notify(first, "lost");
      notify(first, "changed");
      const [second] = await calls.expect("getData");
      if (isReleased) void grant.release();
      await end(second);
      notify(second, "changed");
      await calls.expect(...(isReleased ? ["remove"] : []));
      assert.deepEqual(losses, isReleased ? [] : ["evicted"]);
    }
  }
});

test("a grant follows the lease of its session, and is lost with it", async () => {
  for (const state of ["expired", "closed"]) {
    const { calls, zk, session, node, grant, losses } = granted();
    zk.shorten();
    grant.onShortened(() => losses.push(grant.lease().ttlMs));
    zk.enter("connected");
    zk.sessionTimeoutMs = 15_000;
    zk.shorten();
    zk.enter(state);
    new NodeGrant(session, node).onLoss((reason) => losses.push(reason));
    assert.deepEqual(losses, [5_000, "session", "session"]);
    session.retire();
    await calls.expect("close");
  }
});

test("a retired session stays open until its last node is deleted, although the release resolves at the deadline", async () => {
  const { clock, calls, session, grant } = granted();
  session.retire();
  const release = observe(grant.release());
  await clock.advance(29_698);
  assert.equal(release.state, "fulfilled");
  await calls.answer("remove");
  await calls.expect("close");
});
