/** The conversion between records and Leases. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  keyOf,
  leaseName,
  leaseOf,
  recordOf,
  versionAfter,
  wakeSelector,
} from "../../../src/engines/kubernetes/schema.ts";

const CHANGE = { body: "{}", isFree: false, expiresAtMs: 5_001, wake: [] };
const HOLDER = { client: { clientId: "c", host: "h", pid: 1 }, sinceMs: 1, nowMs: 2, ttlMs: 3_001 };

test("different keys have different valid names, which all releases must agree on", () => {
  for (const name of ["a", "ab--cd.ef", "a".repeat(253), `a-holdfast-${"0".repeat(32)}`, `holdfast-${"0".repeat(32)}z`])
    assert.equal(leaseName(`lock/${name}`), name);
  for (const name of ["A", "-a", "a-", "a..b", "é", "a".repeat(254), leaseName("probe")])
    assert.match(leaseName(`lock/${name}`), /^holdfast-([-a-z0-9]{1,40}-)?[0-9a-f]{32}$/);
  assert.notEqual(leaseName(`lock/${leaseName("probe")}`), leaseName("probe"));
  assert.equal(leaseName("abc"), "holdfast-abc-ba7816bf8f01cfea414140de5dae2223");
  assert.match(leaseName("Turn/lock/x"), /^holdfast-turn-lock-x-/);
});

test("a write is conditional, and its times are rounded up", () => {
  const lease = leaseOf("lock/x", "uid 4", { ...CHANGE, holder: HOLDER });
  assert.deepEqual(JSON.parse(JSON.stringify(lease)), {
    metadata: {
      name: "x",
      uid: "uid",
      resourceVersion: "4",
      labels: { "holdfast/state": "used", "holdfast/expires": "6", "holdfast/wake": null },
      annotations: { "holdfast/key": "lock/x", "holdfast/record": "{}", "holdfast/holder": "holdfast:h:1" },
    },
    spec: {
      holderIdentity: "holdfast:h:1",
      acquireTime: "1970-01-01T00:00:00.001000Z",
      renewTime: "1970-01-01T00:00:00.002000Z",
      leaseDurationSeconds: 5,
    },
  });
  assert.deepEqual(recordOf(lease), { version: "uid 4", body: "{}", foreign: undefined });
  assert.equal(versionAfter("uid 4", { metadata: { resourceVersion: "5" } }), "uid 5");
  assert.deepEqual([lease, { metadata: { ...lease.metadata, name: "copy" } }, { metadata: {} }].map(keyOf), [
    "lock/x",
    undefined,
    undefined,
  ]);
  const free = leaseOf("lock/x", null, { ...CHANGE, isFree: true, holder: null });
  assert.deepEqual(
    [Object.values(free.metadata.labels), free.spec],
    [["free", "6", "holdfast", undefined], { holderIdentity: "" }],
  );
  assert.equal(leaseOf("lock/x", null, CHANGE).spec, undefined);
});

test("a connection's selector matches the writes that wake it", () => {
  const matches = (wake) =>
    wakeSelector("a")
      .split(/[(,)]/)
      .includes(leaseOf("x", null, { ...CHANGE, wake }).metadata.labels["holdfast/wake"]);
  assert.deepEqual([["a"], ["b", "a"], ["b"], []].map(matches), [true, true, false, false]);
});

test("any holder that Holdfast did not write is foreign, and each renewal has a new stamp", () => {
  const foreign = (spec) => recordOf({ metadata: {}, spec }).foreign;
  assert.equal(foreign(undefined), undefined);
  const first = foreign({ holderIdentity: "go" });
  const second = foreign({ holderIdentity: "go", renewTime: "1970-01-01T00:00:02Z" });
  assert.deepEqual([first.id, first.ttlMs, first.renewedAtMs, second.renewedAtMs], ["go", 15_000, undefined, 2_000]);
  assert.notEqual(first.stamp, second.stamp);
});
