/** The engine with kubectl, client-go, the official JavaScript client, and the server's own revocation and rate limiting. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { installPackage } from "../../../servers/npm.ts";
import { kubernetes } from "../../../src/engines/kubernetes/index.ts";
import type { Lease } from "../../../src/engines/kubernetes/schema.ts";
import { stage, until } from "./stage.ts";

/** The default of kube-scheduler. */
const CLIENT_GO_LEASE_MS = 15_000;
/** The `limit` of a list request in `src/engines/kubernetes/backend.ts`. */
const LEASES_PER_PAGE = 100;
const LEADS = /successfully acquired lease/i;

test("a KubeConfig works with a token, a client certificate and a login plugin", async (t) => {
  const { account, cluster, names, open } = await stage(t);
  const directory = await installPackage("@kubernetes/client-node", "1.4.0");
  const { KubeConfig } = createRequire(join(directory, "package.json"))("@kubernetes/client-node");
  const token = readFileSync(account.tokenFile, "utf8");
  const { certificateFile, keyFile } = cluster.certificate;
  const users = {
    certificate: { "client-certificate": certificateFile, "client-key": keyFile },
    plugin: { exec: { command: process.execPath, args: ["-p", `JSON.stringify({ status: { token: "${token}" } })`] } },
    token: { token },
  };
  for (const [name, user] of Object.entries(users)) {
    const kubeConfig = new KubeConfig();
    kubeConfig.loadFromString(cluster.kubeconfig(user, account.namespace));
    await (await open(kubernetes({ kubeConfig }))).request(name, () => {});
    const engine = kubernetes({ kubeConfig });
    kubeConfig.setCurrentContext("another");
    await assert.rejects(open(engine), { code: "CONFIG", message: /another cluster/ });
  }
  assert.deepEqual(await names(), Object.keys(users));
});

void describe("with other Kubernetes software", { concurrency: true }, () => {
  test("kubectl shows the holder, and deleting the Lease ends the hold", async (t) => {
    const { account, cluster, open } = await stage(t);
    const locks = await open();
    const lock = await locks.acquire("billing.example.com", { label: "web-1" });
    await locks.request("Invoice:42", () => {});
    const table = await cluster.kubectl(account.namespace, "get", "lease");
    assert.match(table, /^billing\.example\.com +holdfast:web-1 +\w+$/m);
    assert.match(table, /^holdfast-invoice-42-[0-9a-f]{32} +\w+$/m);
    await cluster.kubectl(account.namespace, "delete", "lease", "billing.example.com");
    await until("the lock is lost", async () => lock.signal.aborted);
    assert.ok((await locks.request("billing.example.com", ({ token }) => token)) > lock.token);
  });

  // With the long lease, no renewal falls within client-go's own lease duration.
  for (const ttlMs of [9_000, 120_000]) {
    test(`client-go waits for a Holdfast leader with a lease of ${ttlMs} ms`, async (t) => {
      const { account, cluster, open } = await stage(t);
      const locks = await open();
      const lock = await locks.acquire("leader", { ttlMs });
      const scheduler = await cluster.startScheduler(account.namespace, "leader");
      t.after(() => scheduler.kill());
      await sleep(1.5 * CLIENT_GO_LEASE_MS);
      assert.doesNotMatch(scheduler.output(), LEADS);
      assert.equal(lock.signal.aborted, false);
      await lock.release();
      await until("client-go leads", async () => LEADS.test(scheduler.output()));
      assert.equal(await locks.request("leader", { ifAvailable: true }, (granted) => granted), null);
      await scheduler.stop();
      assert.ok((await locks.request("leader", ({ token }) => token)) > lock.token);
    });
  }

  test("Holdfast waits for a client-go leader, and for its whole lease after a crash", async (t) => {
    const { account, cluster, open } = await stage(t);
    const scheduler = await cluster.startScheduler(account.namespace, "leader");
    t.after(() => scheduler.kill());
    await until("client-go leads", async () => LEADS.test(scheduler.output()));
    const granted = (await open()).request("leader", () => Date.now());
    assert.equal(await Promise.race([granted, sleep(1.5 * CLIENT_GO_LEASE_MS, "waiting")]), "waiting");
    assert.ok(scheduler.running, "kube-scheduler exits when it loses its lease");
    await scheduler.kill();
    const { spec } = await cluster.admin<Lease>("GET", `${account.leases}/leader`);
    assert.ok((await granted) >= Date.parse(spec.renewTime) + CLIENT_GO_LEASE_MS);
  });

  test("a holder keeps its lock when its token is replaced and revoked", async (t) => {
    const { account, gateway, open } = await stage(t);
    let rejections = 0;
    gateway.intercept = (_, response) => !response.on("close", () => response.statusCode === 401 && rejections++);
    await (
      await open()
    ).request("leader", async (lock) => {
      await account.rotateToken();
      await until("the server rejects the old token", async () => rejections > 0);
      await lock.renew();
    });
  });
});

test("requests succeed while API Priority and Fairness rejects some, and query() reads every page", async (t) => {
  const { account, cluster, open, requestsWithStatus } = await stage(t);
  const { namespace } = account;
  const [api, metadata] = ["/apis/flowcontrol.apiserver.k8s.io/v1", { name: namespace }];
  const limited = { nominalConcurrencyShares: 1, borrowingLimitPercent: 0, limitResponse: { type: "Reject" } };
  await cluster.admin("POST", `${api}/prioritylevelconfigurations`, { metadata, spec: { type: "Limited", limited } });
  const rule = {
    subjects: [{ kind: "ServiceAccount", serviceAccount: { name: "app", namespace } }],
    resourceRules: [{ verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"] }],
  };
  await cluster.admin("POST", `${api}/flowschemas`, {
    metadata,
    spec: { priorityLevelConfiguration: metadata, rules: [rule] },
  });
  const rejected = requestsWithStatus(429);
  const locks = await open();
  const reserved: string[] = [];
  const reserve = () => {
    const name = `name-${reserved.length}`;
    reserved.push(name);
    return locks.request(name, { minHoldMs: 600_000 }, () => {});
  };
  const reserveFive = () => Promise.all(Array.from({ length: 5 }, reserve));
  // The server rejects a request only if enough others overlap it, so some rounds have no rejection.
  for (let round = 0; rejected.length < 5; round++) {
    assert.ok(round < 40, `the server rejected only ${rejected.length} requests in ${round} rounds`);
    await reserveFive();
  }
  await cluster.admin("DELETE", `${api}/flowschemas/${namespace}`);
  while (reserved.length <= LEASES_PER_PAGE) await reserveFive();
  assert.equal((await locks.query()).held.length, reserved.length);
});
