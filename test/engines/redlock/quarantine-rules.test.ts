/** A server that may have forgotten its votes regains the right to vote only through a quarantine. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { nextStep } from "../../../src/engines/redlock/admission/admission-rule.ts";
import { firstList, textOf, withMember } from "../../../src/engines/redlock/membership/members.ts";
import { quarantineMs, resolveOptions } from "../../../src/engines/redlock/options.ts";

const FIRST = firstList(["a", "b", "c"].map((id) => ({ id, address: `${id}:1` })));
const LISTS = [FIRST, withMember(FIRST, 2, "new", "c:1")].map(textOf);

function server(id, members, changes) {
  const record = {
    id,
    formerId: "",
    run: id,
    replacedRun: "",
    locksMayExist: true,
    maxTtlMs: 60_000,
    members,
    key: "key",
  };
  return { connected: true, address: `${id}:1`, run: id, record: { ...record, ...changes } };
}

for (const [what, record, durableNodes] of [
  ["that was restarted", { run: "former" }, false],
  ["that has a new id", { id: "new", formerId: "c", key: "" }, false],
  ["that has a new id among durable nodes", { id: "new", formerId: "c", key: "" }, true],
] as const) {
  test(`no step gives an immediate vote to a server ${what}`, () => {
    const settings = resolveOptions(3, { durableNodes });
    for (const list of LISTS) {
      for (const ownList of ["", ...LISTS]) {
        for (const key of ["key", ""]) {
          const views = [server("a", list), server("b", list, { key }), server("c", ownList, record)];
          const step = nextStep(views, { settings, isConnecting: false, reconnected: [0, 1, 2], sawVotes: true });
          // Writing a list also stores the vote key.
          if (["write-list", "keep-vote"].includes(step.kind)) assert.ok(!step.nodes.includes(2), inspect(step));
          if (step.kind === "start") assert.equal(step.waitMs, quarantineMs(settings));
        }
      }
    }
  });
}
