/** A lock session on a client whose calls the test answers. */
import assert from "node:assert/strict";
import { ConnectionLossError, ZooKeeperError } from "../../../src/clients/zookeeper/errors.ts";
import { Removals } from "../../../src/core/lease/removals.ts";
import { CreationOrder } from "../../../src/engines/zookeeper/creation-order.ts";
import { LockSession } from "../../../src/engines/zookeeper/lock-session.ts";
import { Alarms } from "../../../src/runtime/alarms.ts";
import { instant } from "../../../src/runtime/clock.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";

export const CLIENT = { clientId: "c", host: "a host", pid: 1 };
export const SPEC = { name: "x", mode: "exclusive", limit: 1, wait: true, graceMs: 0, client: CLIENT };
export const STAT = { czxid: 7n, ephemeralOwner: 1n };
export const OTHER = "o".repeat(22);
export const OVERFLOW = 2 ** 31 - 2 ** 16;
export const LOST_REPLY = new ConnectionLossError("write", "unknown");
export const UNREACHABLE = new ConnectionLossError("write", "not-applied");
export const failure = (code) => new ZooKeeperError(code, code);
export const other = (sequence, mode = "x") => `${OTHER}-${mode}-lock-${sequence}`;
export const listing = (...children) => ({ children, stat: { czxid: 2n } });

export function stage() {
  const clock = new ManualClock({ monotonicMs: 90_000 });
  const calls = new ScriptedCalls();
  const zk = {
    session: { id: 1n },
    sessionTimeoutMs: 40_000,
    syncLimitMs: 10_000,
    confirmedAt: instant(clock),
    lastZxid: 8n,
    onState: (listener) => (zk.enter = (state) => listener((zk.state = state))),
    onShortened: (listener) => (zk.shorten = listener),
  };
  for (const name of "create delete exists getData getChildren multi check sync removeWatches close".split(" "))
    zk[name] = calls.method(name);
  const rootState = { isCurrent: true, tokenOffset: 100n, refresh: calls.method("refresh") };
  const options = {
    clock,
    alarms: new Alarms(clock),
    root: "/r",
    acl: "acl",
    rootState,
    creations: new CreationOrder(),
  };
  const session = new LockSession(zk, options);
  const controller = new AbortController();
  const start = (Request, changes) =>
    observe(new Request(session, { ...SPEC, ...changes }).grant(controller.signal, new Removals()));
  /** Answers a creation and the listing that accompanies it. Returns the node's name. */
  async function created(sequence, ahead = []) {
    const [create, list] = await calls.expect("create", "getChildren");
    assert.deepEqual(create.args[2], { mode: "ephemeral-sequential", acl: "acl", more: true });
    const path = create.args[0] + sequence;
    await create.answer({ path, stat: STAT });
    await list.answer(listing(path.split("/").at(-1), ...ahead));
    return path.split("/").at(-1);
  }
  return { clock, calls, zk, rootState, session, controller, start, created };
}

export function notify({ args: [path, { watch }] }, type) {
  watch({ type, path });
}
