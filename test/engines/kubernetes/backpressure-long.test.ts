/** Rate limiting and a full quota, for each kind of caller. Timeouts have their defaults. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { KubernetesBackend } from "../../../src/engines/kubernetes/backend.ts";
import { resolveOptions } from "../../../src/engines/kubernetes/options.ts";
import { type LockManager, singleFlight } from "../../../src/index.ts";
import { stage, until } from "./stage.ts";

const waitMs = 180_000;
/** Longer than all the attempts of a caller that does not wait. */
const EPISODE_MS = 30_000;
const REFUSALS = [
  [429, "3600"],
  [429, "0"],
  [429, undefined],
  [429, "Fri, 31 Dec 2100 23:59:59 GMT"],
  [503, "120"],
  [503, undefined],
] as const;

const work = () => "done";
const patientCalls = (locks: LockManager, signal: AbortSignal) => ({
  waitMs: locks.request("limited", { waitMs }, work),
  campaign: locks
    .election("campaign")
    .campaign()
    .then((term) => term.release()),
  lead: locks.election("lead").lead(work, { signal }),
  observe: locks.election("observe").observe({ signal })[Symbol.asyncIterator]().next(),
  job: locks.oncePer("job", { cron: "0 3 * * *", waitMs }, work).then(({ status }) => assert.equal(status, "ran")),
});
const unlimitedCalls = (locks: LockManager) => ({
  request: locks.request("unlimited", work),
  acquireAll: locks.acquireAll(["one", "two"]).then((set) => set.release()),
  singleFlight: singleFlight(locks, "flight", { read: () => undefined, load: work }),
});

async function failuresOf(calls: Record<string, Promise<unknown>>) {
  const results = await Promise.allSettled(Object.values(calls));
  return Object.keys(calls).flatMap((name, at) =>
    results[at].status === "rejected" ? `${name}: ${results[at].reason}` : [],
  );
}

void describe("Kubernetes under backpressure", { concurrency: 8 }, () => {
  for (const [status, retryAfter] of REFUSALS) {
    const headers = retryAfter === undefined ? {} : { "retry-after": retryAfter };
    const refusal = `${status} with Retry-After: ${retryAfter}`;

    test(`callers that wait outlast a lasting ${refusal}, and others fail`, async (t) => {
      const { gateway, open } = await stage(t);
      const locks = await open();
      const isOutage = status === 503 && retryAfter === undefined;
      gateway.intercept = (_, response) => !!response.writeHead(status, headers).end("try again later");
      const beganMs = performance.now();
      const failures = failuresOf({ ...patientCalls(locks, t.signal), ...(!isOutage && unlimitedCalls(locks)) });
      const impatient = [locks.tryAcquire("try"), locks.query(), ...(isOutage ? [locks.acquire("unlimited")] : [])];
      await Promise.all([
        sleep(EPISODE_MS),
        ...impatient.map((call) => assert.rejects(call, { code: "ENGINE_UNAVAILABLE" })),
      ]);
      // About one request per second for each of the eleven names.
      assert.ok(gateway.requests / ((performance.now() - beganMs) / 1_000) < 15, `${gateway.requests} requests`);
      gateway.intercept = undefined;
      assert.deepEqual(await failures, []);
    });

    test(`one ${refusal} fails no call and costs no lock`, async (t) => {
      const { gateway, open, url } = await stage(t);
      let refusals = 1;
      gateway.intercept = (request, response) => {
        if (refusals === 0 || request.url.includes("Selector")) return false;
        refusals--;
        return !!response.writeHead(status, headers).end();
      };
      await open();
      // This timeout allows a pause that is far longer than the lease.
      const lock = await (await open(`${url}&commandTimeoutMs=60000`)).acquire("held", { ttlMs: 9_000 });
      refusals = 1;
      await until("a renewal is refused", async () => refusals === 0);
      await sleep(10_000);
      assert.ok(lock.isHeld());
    });
  }

  test("one refusal that arrives slowly fails no call", async (t) => {
    const { gateway, open } = await stage(t);
    const locks = await open();
    let refusals = 1;
    gateway.intercept = async (request, response) => {
      if (refusals === 0 || !request.url.endsWith("/slow")) return false;
      refusals--;
      await sleep(1_200);
      return !!response.writeHead(429, { "retry-after": 3_600 }).end();
    };
    assert.deepEqual((await locks.query({ name: "slow" })).held, []);
    assert.equal(refusals, 0);
  });

  test("callers that wait outlast a full quota, and others fail", async (t) => {
    const { fillQuota, open } = await stage(t);
    const locks = await open();
    // This job has every Lease that it needs, except the record of its next run.
    const runJob = (runKey: string) => locks.oncePer("known", { runKey, period: "1d", waitMs }, work);
    await runJob("first");
    const freeQuota = await fillQuota();
    const failures = failuresOf({ ...patientCalls(locks, t.signal), ...unlimitedCalls(locks), known: runJob("next") });
    const expected = { code: "CONFIG", message: /exceeded quota/ };
    await Promise.all([
      sleep(EPISODE_MS),
      assert.rejects(locks.tryAcquire("try"), expected),
      assert.rejects(singleFlight(locks, "now", { read: () => undefined, load: work, waitMs: 0 }), expected),
      assert.rejects(locks.acquire("brief", { waitMs: 5_000 }), /exceeded quota/),
    ]);
    await freeQuota();
    assert.deepEqual(await failures, []);
  });

  test("a creation conflicts with a rival's that has used the last of the quota", async (t) => {
    const { account, cluster, fillQuota, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    await cluster.admin("POST", account.leases, { metadata: { name: "a" } });
    await fillQuota();
    const change = { body: "{}", isFree: true, expiresAtMs: 0, wake: [] };
    assert.equal((await backend.swap("lock/a", null, change, t.signal)).ok, false);
  });
});
