/** The engine on a real API server. One file, because the server takes several seconds to start. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { describe, test } from "node:test";
import { inspect } from "node:util";
import { recordEngine } from "../../../src/core/record/engine.ts";
import { KubernetesBackend } from "../../../src/engines/kubernetes/backend.ts";
import { kubernetes } from "../../../src/engines/kubernetes/index.ts";
import { resolveOptions } from "../../../src/engines/kubernetes/options.ts";
import { type Lease, type LeaseList, leaseName } from "../../../src/engines/kubernetes/schema.ts";
import { diagnose } from "../../../src/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { threaded } from "../../../src/thread/index.ts";
import { MAIN } from "../../built.ts";
import { sample } from "../../support/extent.ts";
import { ELECTION_ROLE, problems, stage, until } from "./stage.ts";

const source = (path: string) => JSON.stringify(new URL(`../../../src/${path}`, import.meta.url).href);
const signal = new AbortController().signal;
const change = (body: string) => ({ body, isFree: true, expiresAtMs: Date.now() + 3_600_000, wake: [] });

void describe("Kubernetes", { concurrency: 4 }, () => {
  test("a script with holdfast/slim uses its pod's account, publishes telemetry and exits without close()", async (t) => {
    const { account, inPod, names } = await stage(t);
    const program = `
      import { subscribe } from "node:diagnostics_channel";
      import { setTimeout } from "node:timers/promises";
      import { connect } from ${source("slim.ts")};
      import { kubernetes } from ${source("engines/kubernetes/index.ts")};
      subscribe("holdfast:released", ({ engine, name }) => console.log(engine, name));
      const locks = await connect(kubernetes({ serviceAccountDir: ${JSON.stringify(account.directory)} }));
      await Promise.all([500, 0].map((ms) => locks.request("script", () => setTimeout(ms))));
      if (process.getActiveResourcesInfo().includes("TCPSocketWrap")) console.log("a socket delays the exit");`;
    assert.deepEqual(
      { ...(await inPod("--input-type=module", "-e", program)) },
      { stdout: "kubernetes script\n".repeat(2), stderr: "" },
    );
    assert.deepEqual(await names(), ["script"]);
  });

  test("the CLI in a pod shares locks with a threaded client outside", async (t) => {
    const { account, inPod, open, url } = await stage(t);
    const query = `?serviceAccountDir=${account.directory}`;
    const lock = await (await open(threaded(url, { maxBlockedMs: 60_000 }))).acquire("report:1", { label: "outside" });
    assert.match((await inPod(MAIN, "ls", "--url", `kubernetes:${query}`)).stdout, /report:1.*outside/);
    await lock.release();
    const command = [process.execPath, "-p", "process.env.HOLDFAST_TOKEN"];
    const { stdout } = await inPod(
      MAIN,
      "run",
      "report:1",
      "--url",
      `kubernetes:${account.namespace}${query}`,
      "--",
      ...command,
    );
    assert.ok(BigInt(stdout) > lock.token);
  });

  test("a client without credentials is not advised to bind the Role", async (t) => {
    const { open, url } = await stage(t);
    await assert.rejects(open(url.replace(/&tokenFile=[^&]*/, "")), /anonymous.*Check the token/);
  });

  test("a client certificate authenticates", async (t) => {
    const { account, cluster, open } = await stage(t);
    const { certificateFile, keyFile } = cluster.certificate;
    const anonymous = account.url().replace(/&tokenFile.*/, "");
    await assert.rejects(open(anonymous), { code: "CONFIG", message: /system:anonymous/ });
    await (await open(`${anonymous}&cert=${certificateFile}&key=${keyFile}`)).request("a", () => {});
  });

  test("the token file is read again after a 401 and after a minute, and may be empty meanwhile", async (t) => {
    const { account, gateway, open, url } = await stage(t);
    let skippedMs = 0;
    const clock = new Proxy(systemClock, {
      get: (real, name) =>
        name === "monotonicMs" ? () => real.monotonicMs() + skippedMs : Reflect.get(real, name).bind(real),
    });
    const locks = await open(kubernetes({ url, clock }));
    const current = () => `Bearer ${readFileSync(account.tokenFile, "utf8")}`;
    const revoked = current();
    const sent: unknown[] = [];
    gateway.intercept = ({ headers }) => {
      sent.push(headers.authorization);
      // The server would accept the revoked token for another 10 s.
      if (headers.authorization === revoked) headers.authorization = "Bearer revoked";
      return false;
    };
    const tokensOfRead = () =>
      locks
        .election("a")
        .leader()
        .then(() => sent.splice(0));
    await account.rotateToken();
    assert.deepEqual(await tokensOfRead(), [revoked, current()]);
    await account.rotateToken();
    const latest = current();
    skippedMs += 60_000;
    assert.deepEqual(await tokensOfRead(), [latest]);
    writeFileSync(account.tokenFile, "");
    skippedMs += 60_000;
    assert.deepEqual(await tokensOfRead(), [latest]);
  });

  test("errors omit a token that the server quotes", async (t) => {
    const { account, gateway, open, url } = await stage(t);
    gateway.intercept = ({ headers }, response) =>
      !!response.writeHead(401).end(JSON.stringify({ message: `bad ${headers.authorization}` }));
    const shown = inspect([await open().catch((error: unknown) => error), await diagnose(url)], { depth: 9 });
    assert.match(shown, /bad Bearer \*\*\*/);
    assert.ok(!shown.includes(readFileSync(account.tokenFile, "utf8").slice(0, 40)));
  });

  test("a gateway's own response is never taken for the state of a lock", async (t) => {
    const { gateway, open } = await stage(t);
    for (const [status, body] of [
      [404, "not found"],
      [404, "{}"],
      [200, "<html>"],
      [200, "{}"],
      [302, ""],
    ] as const) {
      gateway.intercept = (_, response) => !!response.writeHead(status).end(body);
      await assert.rejects(open(), { code: "ENGINE_UNAVAILABLE", message: /not a Kubernetes API response/ });
    }
  });

  test("Retry-After delays the retry, and a long one does not fail the operation", async (t) => {
    const { gateway, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url: `${url}&commandTimeoutMs=6000` }));
    t.after(() => backend.close());
    await backend.swap("lock/held", null, { ...change("1"), isFree: false }, signal);
    const arrivals: { name: string; atMs: number }[] = [];
    gateway.intercept = (request, response) =>
      !request.url.includes("?") &&
      arrivals.push({ name: request.url.split("/").at(-1), atMs: performance.now() }) === 1 &&
      !!response.writeHead(429, { "retry-after": 3_600 }).end("Too many requests");
    const refused = backend.read("lock/new", signal);
    await until("the request is refused", async () => arrivals.length === 1);
    for (const key of ["lock/held", "turn/held", "lock/held"]) await backend.read(key, signal);
    await refused;
    assert.deepEqual(
      arrivals.map(({ name }) => name),
      ["new", "held", leaseName("turn/held"), "held", "new"],
    );
    assert.ok(arrivals[4].atMs - arrivals[0].atMs >= 4_000);
  });

  for (const [cause, answered] of [
    ["a dead idle connection", 2],
    ["a slow server", 1],
  ] as const) {
    test(`a request that is repeated because of ${cause} takes the first response`, async (t) => {
      const { gateway, url } = await stage(t);
      const backend = new KubernetesBackend(resolveOptions({ url }));
      t.after(() => backend.close());
      await Promise.all(["a", "b", "c"].map((key) => backend.read(key, signal)));
      const repeated = Promise.withResolvers<void>();
      let count = 0;
      gateway.intercept = async () => {
        const position = ++count;
        if (position === 2) repeated.resolve();
        await repeated.promise;
        return position !== answered;
      };
      assert.equal((await backend.read("a", AbortSignal.timeout(20_000))).version, null);
      await until("the other connections are closed", async () => gateway.connections.size === 1, 20_000);
    });
  }

  test("a 429 for the cleanup's list does not delay renewals", async (t) => {
    const { gateway, open } = await stage(t);
    gateway.intercept = ({ url }, response) =>
      url.includes("labelSelector") && !!response.writeHead(429, { "retry-after": 50 }).end();
    const locks = await open();
    const lock = await locks.acquire("a");
    await assert.rejects(locks.query(), /rate limiting/);
    await lock.renew();
  });

  test("old Leases are deleted when they have used up the quota, and a request waits for that", async (t) => {
    const { account, cluster, fillQuota, names, open, url } = await stage(t);
    const first = await open();
    await first.request("old", () => {});
    await first.close();
    await cluster.admin("PATCH", `${account.leases}/old`, { metadata: { labels: { "holdfast/expires": "1" } } });
    const freeQuota = await fillQuota();
    assert.deepEqual(await problems(url), ["broken namespace"]);
    const waiting = (await open()).request("waiting", () => {});
    await assert.rejects((await open()).tryAcquire("new"), { code: "ENGINE_UNAVAILABLE", message: /exceeded quota/ });
    await until("the old Lease is deleted", async () => (await names()).length === 0);
    await freeQuota();
    await waiting;
  });

  test("a Role with resourceNames suffices for an election, with a watch and no denied requests", async (t) => {
    const { gateway, names, open, requestsWithStatus, url } = await stage(t, [], ELECTION_ROLE);
    assert.deepEqual(await problems(url), []);
    const managers = await Promise.all([open(), open()]);
    const denied = requestsWithStatus(403);
    const [first, second] = managers.map((locks) => locks.election("feed-poller", { ttlMs: 600_000 }));
    const term = await first.campaign({ value: "first" });
    const next = second.campaign({ value: "second" });
    await until("both candidates watch", async () => gateway.watches.size >= 2);
    assert.equal((await second.leader()).value, "first");
    // Only its watch can tell the leader of this before its next renewal.
    await managers[1].evict("feed-poller", term.token, { graceMs: 0 });
    await until("the term ends", async () => term.signal.aborted);
    await (await next).release();
    // A busy name makes the engine look for its auxiliary record.
    for (let count = 0; count < 10; count++) await managers[0].request("feed-poller", () => {});
    assert.deepEqual(denied, []);
    assert.deepEqual(await names(), ["feed-poller"]);
    await assert.rejects(managers[0].acquire("other"), { code: "CONFIG", message: /"other" is forbidden/ });
  });

  test("labels are added to new and existing Leases", async (t) => {
    const { account, cluster, open, url } = await stage(t);
    await cluster.admin("POST", account.leases, { metadata: { name: "existing", labels: { kept: "yes" } } });
    const locks = await open(`${url}&labels=example.com/team=billing,empty=`);
    for (const name of ["existing", "new"]) await locks.acquire(name);
    const count = async (selector: string) =>
      (await cluster.admin<LeaseList>("GET", `${account.leases}?labelSelector=${selector}`)).items.length;
    assert.deepEqual([await count("example.com/team=billing,empty"), await count("kept=yes")], [2, 1]);
  });

  test("a request that gets no response on a new connection is sent again before its timeout", async (t) => {
    const { gateway, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    let requests = 0;
    gateway.intercept = () => ++requests === 1;
    assert.equal((await backend.read("lock/a", AbortSignal.timeout(20_000))).version, null);
    assert.equal(requests, 2);
  });

  test("the watch resumes after it ends, expires, breaks or goes silent, and closes when unused", async (t) => {
    const { gateway, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    const seen: unknown[] = [];
    const unwatch = backend.watch("lock/a", (record) => seen.push(record?.body ?? "resumed"));
    const write = async (body: string) =>
      await backend.swap("lock/a", (await backend.read("lock/a", signal)).version, change(body), signal);
    const reported = (what: string) => until(what, async () => seen.splice(0).includes(what), 20_000);
    await reported("resumed");
    for (const fault of ["end", "expiry", "reset", "silence"]) {
      const watch = [...gateway.watches].at(-1);
      if (fault === "end") watch.end();
      if (fault === "expiry") watch.write('{"type":"ERROR","object":{"metadata":{},"reason":"Expired","code":410}}\n');
      if (fault === "reset") watch.destroy();
      gateway.drops = (response) => response === watch;
      if (fault === "silence") await write("unseen");
      await reported("resumed");
      await write(fault);
      await reported(fault);
    }
    unwatch();
    await until("the watch is closed", async () => gateway.watches.size === 0, 20_000);
  });

  test("watchWakeups reports only the writes that wake this connection", async (t) => {
    const { gateway, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    await backend.open("-own_");
    const seen: string[] = [];
    const unwatch = backend.watchWakeups("lock/a", (record) => seen.push(record?.body ?? "started"));
    await until("the watch has started", async () => seen.length > 0);
    let version = null;
    for (const wake of [[], ["-own_"], [], [], ["other"], ["-own_"], ["other", "-own_"]]) {
      const result = await backend.swap("lock/a", version, { ...change(wake.join() || `${version}`), wake }, signal);
      ({ version } = await backend.read("lock/a", signal));
      assert.equal(result.ok && result.version, version);
    }
    await until("the last write is reported", async () => seen.includes("other,-own_"));
    assert.deepEqual(seen, ["started", "-own_", "-own_", "other,-own_"]);
    unwatch();
    await until("the watch is closed", async () => gateway.watches.size === 0);
  });

  test("the watch reports a restore that removes the labels or the annotations", async (t) => {
    const { account, cluster, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    for (const field of ["labels", "annotations"]) {
      await backend.swap(`lock/${field}`, null, change("1"), signal);
      let reports = 0;
      backend.watch(`lock/${field}`, (record) => record?.body !== "1" && reports++);
      await until("the watch has started", async () => reports === 1);
      await cluster.admin("PATCH", `${account.leases}/${field}`, { metadata: { [field]: null } });
      await until("the restore is reported", async () => reports === 2);
    }
  });

  test("a call does not wait for the sockets of 95 others, and reports when a foreign holder renewed", async (t) => {
    const { account, cluster, gateway, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    t.after(() => backend.close());
    const spec = { holderIdentity: "other", renewTime: "2020-01-01T00:00:00.250000Z" };
    await cluster.admin("POST", account.leases, { metadata: { name: "a" }, spec });
    // A silent request is sent twice, so calls are counted by their names.
    const stalled = new Set();
    gateway.intercept = (request) => {
      if (request.url.includes("/stalled-")) stalled.add(request.url);
      return stalled.has(request.url);
    };
    for (let index = 0; index < 95; index++)
      backend.read(`lock/stalled-${index}`, new AbortController().signal).catch(() => {});
    await until("every call has a socket", async () => stalled.size === 95, 30_000);
    const { foreign } = await backend.read("lock/a", AbortSignal.timeout(30_000));
    assert.equal(foreign.renewedAtMs, Date.UTC(2020, 0) + 250);
  });

  test("the server rejects stale writes, also to a deleted or recreated Lease, and accepts maxBytes", async (t) => {
    const { account, cluster, open, url } = await stage(t);
    const backend = new KubernetesBackend(resolveOptions({ url }));
    await open(recordEngine(backend, { checkConditions: true }));
    await backend.swap("lock/a", null, change("1"), signal);
    const { version } = await backend.read("lock/a", signal);
    await cluster.admin("DELETE", `${account.leases}/a`);
    assert.equal((await backend.swap("lock/a", version, change("2"), signal)).ok, false);
    assert.equal((await backend.swap("lock/a", null, change("x".repeat(backend.maxBytes)), signal)).ok, true);
    assert.equal((await backend.swap("lock/a", version, change("3"), signal)).ok, false);
  });

  test("incident 21: only old Leases that Holdfast created and nobody uses are deleted", async (t) => {
    const { account, cluster, gateway, names, open } = await stage(t);
    const patch = (name: string, body: object) => cluster.admin("PATCH", `${account.leases}/${name}`, body);
    for (const name of ["adopted", "unrelated"]) await cluster.admin("POST", account.leases, { metadata: { name } });
    const old = ["adopted", "foreign", "old", "reused"];
    const first = await open();
    for (const name of [...old, "recent"]) await first.request(name, () => {});
    await first.close();
    for (const name of old) await patch(name, { metadata: { labels: { "holdfast/expires": "1" } } });
    await patch("foreign", { spec: { holderIdentity: "controller" } });
    const rival = await open();
    const swept = Promise.withResolvers();
    gateway.intercept = async ({ method, url }, response) => {
      if (method !== "DELETE" || !url?.endsWith("/reused")) return false;
      await rival.request("reused", () => {});
      response.on("close", () => swept.resolve(undefined));
      return false;
    };
    await (await open()).request("new", () => {});
    await swept.promise;
    assert.deepEqual(await names(), ["adopted", "foreign", "new", "recent", "reused", "unrelated"]);
  });

  test("a holder that other software wrote replaces ours, and waiters leave it in place", async (t) => {
    const { account, cluster, open } = await stage(t);
    const path = `${account.leases}/leader`;
    const locks = await open();
    const lock = await locks.acquire("leader", { label: "web-1" });
    const { spec } = await cluster.admin<Lease>("GET", path);
    assert.equal(spec?.holderIdentity, "holdfast:web-1");
    assert.ok(spec.leaseDurationSeconds >= 31);
    const taken = await cluster.admin<Lease>("PATCH", path, {
      spec: { holderIdentity: "web-1", leaseDurationSeconds: 600 },
    });
    await until("the lock is lost", async () => lock.signal.aborted);
    const waiting = locks.request("leader", ({ token }) => token);
    await until("the request is queued", async () => (await locks.query()).pending.length === 1);
    assert.deepEqual((await cluster.admin<Lease>("GET", path)).spec, taken.spec);
    await cluster.admin("PATCH", path, { spec: { holderIdentity: "" } });
    assert.ok((await waiting) > lock.token);
  });

  test("Leases of format 1 keep their holders, waiters and tokens", async (t) => {
    const { account, cluster, gateway, open } = await stage(t);
    const fixture = JSON.parse(
      readFileSync(new URL("../../upgrade/fixtures/kubernetes-format-1.json", import.meta.url), "utf8"),
    );
    for (const lease of fixture.leases) await cluster.admin("POST", account.leases, lease);
    gateway.clockOffsetsMs.set(cluster.port, fixture.writtenAtMs - 60_000 - Date.now());
    const locks = await open();
    const { held, pending } = await locks.query();
    assert.deepEqual(held.map(({ name, token }) => `${name} ${token}`).sort(), fixture.held);
    assert.deepEqual(
      pending.map(({ name }) => name),
      ["held é"],
    );
    for (const name of ["held é", "once", "pool"])
      assert.equal(await locks.request(name, { ifAvailable: true }, (lock) => lock), null);
    assert.ok((await locks.request("free", ({ token }) => token)) > BigInt(fixture.freeToken));
  });

  test("doctor accepts the shipped Role, stores nothing, and finds a bad clock, CA, token or namespace", async (t) => {
    const { account, cluster, gateway, names, open, url } = await stage(t);
    assert.deepEqual(await problems(url), []);
    assert.deepEqual(await names(), []);
    gateway.clockOffsetsMs.set(cluster.port, 60_000);
    assert.deepEqual(await problems(url), ["unsafe clock"]);
    gateway.clockOffsetsMs.clear();
    assert.match((await diagnose(url.replace(/ca=[^&]*&/, "")))[0].found, /ca=FILE.*insecureTls=true/);
    await cluster.admin("DELETE", `/api/v1/namespaces/${account.namespace}`);
    await until("the namespace is broken", async () => (await problems(url)).includes("broken namespace"), 20_000);
    await assert.rejects((await open()).acquire("a"), { code: "CONFIG", message: /being terminated/ });
    writeFileSync(account.tokenFile, "not-a-token");
    assert.deepEqual(await problems(url), ["broken connection"]);
  });

  for (const verb of sample(["get", "create", "patch", "list", "watch", "delete"])) {
    test(`without the verb ${verb}, doctor gives advice and its verdict matches the outcome`, async (t) => {
      const { open, url } = await stage(t, [verb]);
      const found = await problems(url);
      assert.notDeepEqual(found, []);
      const cycle = async () =>
        await (await open()).request("a", { ifAvailable: true, ttlMs: 3_000 }, (lock) => lock !== null);
      const works = await cycle()
        .then(cycle)
        .catch(() => false);
      assert.equal(found.includes("broken permissions"), !works);
    });
  }
});
