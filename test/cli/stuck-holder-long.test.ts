/** The incident of docs/guide/inspecting.md: hung syncs keep all permits of a provider, and an operator frees one. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { within } from "../../engine-kit/expect.ts";
import { connect } from "../../src/index.ts";
import { startPrometheus } from "../integrations/opentelemetry/prometheus.ts";
import { startStore } from "../support/stores.ts";
import { holdfast, until } from "./command-line.ts";

const TTL_MS = 6_000;
const TENANTS = ["acme", "globex", "initech", "umbrella", "hooli"];

for (const engine of ["redis", "postgres"]) {
  test(`${engine}: the alert fires, show names the sync and its permit, and one evict frees both`, async (t) => {
    const store = await startStore(engine);
    const [service, other] = await Promise.all([connect(store.url, { ttlMs: TTL_MS }), connect(store.url)]);
    const hang = Promise.withResolvers();
    t.after(async () => {
      hang.resolve();
      await Promise.all([service.close(), other.close()]);
      await store.stop();
    });
    const cli = async (...words) => {
      const { code, stdout, stderr } = await holdfast(words, { env: { HOLDFAST_URL: store.url } }).finished;
      assert.equal(code, 0, stderr);
      return stdout;
    };
    const prometheus = await startPrometheus(t, { lockNames: (name) => name.split(":")[0] });
    prometheus.ageHolds();

    const provider = (locks) => locks.semaphore("provider:crm", { permits: TENANTS.length });
    for (const tenant of TENANTS) {
      // The call ignores its signal.
      const sync = () => provider(service).request(() => hang.promise);
      service.request(`sync:${tenant}`, { label: `webhook of ${tenant}` }, sync).catch(() => {});
    }
    const permits = async () => (await other.query({ name: "provider:crm" })).held;
    await until(async () => (await permits()).length === TENANTS.length, "all permits are held");
    await prometheus.scrape(17);
    prometheus.assertFired("LockHeldTooLong");
    prometheus.assertResults(['count(ALERTS{holdfast_lock_name="sync"})', { "": 1 }]);

    const permit = (await permits()).find(({ inside }) => inside.name === "sync:acme");
    const { token } = permit.inside;
    assert.match(
      await cli("show", "provider:crm"),
      new RegExp(`^provider:crm +held .* ${permit.token} .* sync:acme$`, "m"),
    );
    const alsoHolds = `webhook of acme (token ${token}) also holds provider:crm (token ${permit.token})`;
    assert((await cli("show", "sync:acme")).includes(alsoHolds));

    await cli("evict", "sync:acme", String(token));
    const evictedAtMs = performance.now();
    const next = other.request("sync:acme", () => provider(other).request(() => performance.now() - evictedAtMs));
    const shown = await cli("show", "sync:acme");
    assert.match(shown, /^sync:acme +evicted /m);
    assert(shown.includes(alsoHolds), shown);
    // The margin is for the notification and the handoff.
    const freedMs = await within(TTL_MS + 1_000, "the next sync", next);
    t.diagnostic(`both were free ${Math.round(freedMs)} ms after the eviction, with a lease of ${TTL_MS} ms`);
    const others = TENANTS.slice(1).map((tenant) => `sync:${tenant}`);
    assert.deepEqual((await permits()).map(({ inside }) => inside.name).sort(), others.sort());
  });
}
