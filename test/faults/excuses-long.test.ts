/** Injected bugs that resemble something harmless: an eviction, a stall, an outage or an unobserved queue. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Check } from "../../engine-kit/history/index.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import type { LeaseRequest } from "../../src/core/contract/lease-store.ts";
import { EngineUnavailableError } from "../../src/index.ts";
import type { BugInjection } from "../conformance/subjects/memory.ts";
import { engineThrough, granting, grantThrough, Through } from "../conformance/wrong-engines.ts";
import { buildCheckout } from "./suite/build.ts";
import type { StartDeployment } from "./suite/deployment.ts";
import { memoryDeployment } from "./suite/deployments/memory.ts";
import { redlockDeployment } from "./suite/deployments/redlock.ts";
import { RELEASE_VARIABLE } from "./suite/product.ts";
import { details } from "./suite/report.ts";
import { runFaults, type RunOptions } from "./suite/run.ts";

/**
 * For a bug that a run exposes only a few times a minute. A seed does not fix how the clients interleave, so a shorter
 * run can miss the bug.
 */
const RARE_BUG_MINUTES = 3;

async function assertCaught(checks: readonly Check[], options: Partial<RunOptions>): Promise<void> {
  const result = await runFaults({ engine: "memory", seed: 1, minutes: 0.25, calmMs: 15_000, ...options });
  assert.deepEqual(
    checks.filter((check) => !(check in result.violations)),
    [],
    details(result),
  );
}

/** Without procedures, every check applies throughout. */
function calm(bug: BugInjection, workloads: readonly string[], ttlMs = 30_000): Partial<RunOptions> {
  const start = async () => ({ ...(await memoryDeployment(bug, "maintenance")), ttlMs, procedures: [] });
  return { scenario: "maintenance", start, workloads };
}

void test("bugs of the memory engine", { concurrency: true }, async (context) => {
  const tests = {
    "the store evicts holders although no client asked for it"() {
      const engine = (inner) =>
        engineThrough(inner, async (spec, signal) => {
          const grant = await inner.request(spec, signal);
          if (grant?.token !== undefined && spec.name.startsWith("long"))
            void sleep(300).then(() => inner.evict(spec.name, grant.token, 1_000).catch(() => {}));
          return grant;
        });
      return assertCaught(["S4", "retention"], calm({ engine }, ["long-holds"]));
    },

    "after a connection reset, renewals fail for longer than a lease"() {
      let resetAtMs = -Infinity;
      const store = (inner) =>
        new (class extends Through {
          override async renew(renewals) {
            if (performance.now() < resetAtMs + 1_100) throw new EngineUnavailableError("injected");
            return await super.renew(renewals);
          }
        })(inner);
      const start = async () => {
        const deployment = await memoryDeployment({ store });
        const reset = deployment.faults.find(({ name }) => name === "connections reset");
        return { ...deployment, faults: [{ ...reset, run: async () => void (resetAtMs = performance.now()) }] };
      };
      return assertCaught(["retention"], { start, workloads: ["long-holds", "elections"] });
    },

    "the renewal that extends a waiter's lease after a handoff is not retried"() {
      const store = (inner) =>
        new (class extends Through {
          readonly #queued = new Set<string>();
          readonly #closed = Promise.withResolvers<void>();
          override async request(request) {
            const answer = await super.request(request);
            if (answer.state === "pending" && request.ttlMs > request.pendingTtlMs) this.#queued.add(request.requestId);
            return answer;
          }
          override async renew(renewals) {
            const confirming = renewals.filter((each) => !each.isWaiting && this.#queued.delete(each.requestId));
            return await super.renew(renewals).catch(async (error: unknown) => {
              if (confirming.length > 0) await this.#closed.promise;
              throw error;
            });
          }
          override close() {
            this.#closed.resolve();
            return super.close();
          }
        })(inner);
      const start = async () => {
        const deployment = await memoryDeployment({ store });
        const lost = deployment.faults.find(({ name }) => name === "replies lost");
        // Few outages coincide with a handoff, so there are many. Each is much shorter than a lease.
        const fault = { ...lost, essential: true, run: (_, random) => lost.run(1_000, random) };
        return { ...deployment, faults: Array.from({ length: 24 }, () => fault) };
      };
      // At this pace every rest outlasts `minutes`, so only the essential faults occur. Killing or closing a client
      // would end its stuck requests.
      return assertCaught(["L5"], {
        scenario: "long-leases",
        start,
        workloads: ["short-terms", "queues"],
        pace: 0.01,
      });
    },

    "a keep-alive moves its waiter to the end of the queue"() {
      const store = (inner) =>
        new (class extends Through {
          readonly #requests = new Map<string, LeaseRequest>();
          override request(request) {
            this.#requests.set(request.requestId, request);
            return super.request(request);
          }
          override async renew(renewals) {
            const answers = await super.renew(renewals);
            const requeue = async ({ name, requestId }, index: number) => {
              if (answers[index].state !== "pending") return answers[index];
              await this.withdraw(name, requestId);
              return await this.request(this.#requests.get(requestId));
            };
            return await Promise.all(renewals.map(requeue));
          }
        })(inner);
      return assertCaught(["order"], calm({ store }, ["turns", "long-holds"]));
    },

    ...Object.fromEntries(
      ["elections", "sets"].map((workload) => [
        `${workload} take seconds to request a free lock`,
        () => {
          const engine = (inner) =>
            engineThrough(inner, async (spec, signal) => {
              if (spec.name.includes(":")) await sleep(5_000, undefined, { signal }).catch(() => {});
              return await inner.request(spec, signal);
            });
          return assertCaught(["prompt-grant"], { ...calm({ engine }, [workload]), minutes: RARE_BUG_MINUTES });
        },
      ]),
    ),

    "a steal waits for the holder"() {
      const engine = (inner) =>
        engineThrough(inner, (spec, signal) => inner.request({ ...spec, steal: false, wait: true }, signal));
      return assertCaught(["prompt-grant"], { ...calm({ engine }, ["steals"]), minutes: RARE_BUG_MINUTES });
    },

    "the victim of a steal is not notified"() {
      const engine = granting((grant) => grantThrough(grant, { onLoss() {} }));
      return assertCaught(["eviction"], { ...calm({ engine }, ["steals"]), minutes: RARE_BUG_MINUTES });
    },
  };
  await Promise.all(Object.entries(tests).map(([bug, run]) => context.test(bug, run)));
});

void test("a renewal blocks the event loop for longer than the lease", () => {
  let blocksAtMs = performance.now() + 3_000;
  const store = (inner) =>
    new (class extends Through {
      override renew(renewals) {
        if (performance.now() > blocksAtMs) {
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_000);
          blocksAtMs = performance.now() + 4_000;
        }
        return super.renew(renewals);
      }
    })(inner);
  return assertCaught(["retention"], calm({ store }, ["long-holds", "elections"], 2_000));
});

void test("a client trusts one Redlock node, whose clock jumps", () => {
  const start: StartDeployment = async (random, scenario) => {
    const deployment = await redlockDeployment(3, random, scenario);
    const jump = deployment.faults.find(({ name }) => name.startsWith("clock jumps"));
    // Always the first node, and always forward by more than a lease.
    const worst = { pick: ([first]) => first, chance: () => true, between: (_, most) => most };
    const spec = { kind: "redis", options: { url: deployment.spec.options.urls[0] } };
    const faults = [{ ...jump, run: (forMs) => jump.run(forMs, worst) }];
    return { ...deployment, spec, faults, leftovers: async () => [] };
  };
  return assertCaught(["S1"], { engine: "redlock-3", start, workloads: ["long-holds", "contention"] });
});

const WITHOUT_WATCHDOG = `
const { spawn } = require("node:child_process");
const [, , , name, ...rest] = process.argv;
const [program, ...parameters] = rest.slice(rest.indexOf("--") + 1);
require("../index.js").connect(process.env.HOLDFAST_URL).then(async (locks) => {
  await locks.request(name, ({ token }) => new Promise((resolve) => {
    const env = { ...process.env, HOLDFAST_TOKEN: String(token) };
    spawn(program, parameters, { env, stdio: "inherit" }).once("exit", resolve);
  }));
  await locks.close();
});`;

void test("the command of a killed `holdfast run` keeps running", async (context) => {
  const [build, directory] = [join(await buildCheckout(), "dist"), await temporaryDirectory("faults")];
  const dist = join(directory.path, "dist");
  mkdirSync(join(dist, "cli"), { recursive: true });
  for (const file of readdirSync(build)) if (file !== "cli") symlinkSync(join(build, file), join(dist, file));
  writeFileSync(join(dist, "cli/main.cjs"), WITHOUT_WATCHDOG);
  process.env[RELEASE_VARIABLE] = directory.path;
  context.after(async () => {
    delete process.env[RELEASE_VARIABLE];
    await directory.remove();
  });
  await assertCaught(["S1"], { engine: "sqlite", workloads: ["cli"], only: ["long readers"] });
});
