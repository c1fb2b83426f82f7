/** A PostgreSQL primary with a synchronous standby behind one address. No fault here excuses two holders. */
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { interruptCommits, requireStandbys, startStandby, urlThrough } from "../../../../servers/postgres-replicas.ts";
import { startPostgres } from "../../../../servers/postgres.ts";
import type { HeldLock, LockManager } from "../../../../src/index.ts";
import { DEFAULT_TTL_MS, type Deployment, engineFor, type EngineSpec, type Scenario } from "../deployment.ts";
import { product } from "../product.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { frozen, restarted, until } from "../server-faults.ts";
import { leftovers, sessions } from "./postgres.ts";
import { COMMAND_TIMEOUT_MS } from "./redis.ts";

const COMMIT_LEVELS = ["off", "local", "remote_write", "on", "remote_apply"];
const SHORT_TTL_MS = 3_000;
const SLOW_COMMIT_MS = 2_000;
const WITNESS_LOCKS = 4;

export async function postgresStandbyDeployment(random: SeededRandom, scenario: Scenario): Promise<Deployment> {
  let primary = await startPostgres();
  const settings = [`synchronous_commit = ${random.pick(COMMIT_LEVELS)}`];
  if (random.chance(0.5)) settings.push("client_min_messages = error");
  for (const setting of settings) await primary.query(`ALTER ROLE app SET ${setting}`);
  let standby = await startStandby(primary);
  // Each copy inherits this, so a promoted standby grants nothing until it has a standby of its own.
  for (const server of [standby.server, primary]) await server.set("synchronous_standby_names", "standby");
  await requireStandbys(primary, "standby");
  const proxy = await startFaultProxy(primary.port);
  const url = urlThrough(proxy, primary.url);
  const usesDefaults = scenario === "maintenance";
  const spec: EngineSpec = {
    kind: "postgres",
    options: usesDefaults ? { url } : { url, commandTimeoutMs: COMMAND_TIMEOUT_MS },
  };
  const first = engineFor(spec);
  await first.open();
  await first.close();

  // The workloads hold locks too briefly to span a promotion or a slow lease, so a witness holds some that do.
  const complaints: string[] = [];
  const newWitness = (): Promise<LockManager> => product(".").connect(engineFor(spec), { lazy: true });
  let witnessed = 0;
  const newName = (): string => `witness:${++witnessed}`;

  /** The standby receives nothing, and a watchdog ends the commits that wait for it. */
  const interruptFor = async (forMs: number, choice: SeededRandom): Promise<void> => {
    standby.link.set({ toClient: "stall" });
    for (const endMs = performance.now() + forMs; performance.now() < endMs; await sleep(20))
      await interruptCommits(primary, choice.chance(0.8) ? "cancel" : "terminate");
  };
  const cancelCommits = async (forMs: number, choice: SeededRandom): Promise<void> => {
    await interruptFor(forMs, choice);
    standby.link.set({ toClient: "pass" });
  };
  /** The successor's standby is copied in advance, so that it can grant while the lost leases would still be running. */
  const failOver = async (forMs: number, choice: SeededRandom): Promise<void> => {
    const [former, promoted] = [primary, standby];
    const next = await startStandby(promoted.server);
    const witness = await newWitness();
    const granted: HeldLock[] = [];
    // An earlier fault may still make requests fail, which is safe.
    const acquire = (): Promise<unknown> =>
      witness.tryAcquire(newName()).then(
        (lock) => lock && granted.push(lock),
        () => {},
      );
    await acquire();
    promoted.link.set({ toClient: "stall" });
    const attempts = Array.from({ length: WITNESS_LOCKS }, acquire);
    await interruptFor(Math.max(forMs, 1_000), choice);
    await former.kill();
    await promoted.promote();
    for (const { name, token } of granted) {
      const rows = await promoted.server.query(
        `SELECT FROM holdfast.names WHERE name = '${name}' AND token = ${token}`,
      );
      if (rows.length === 0) complaints.push(`${name} was granted, but is free on the promoted standby`);
    }
    [primary, standby] = [promoted.server, next];
    proxy.moveTo(primary.port);
    proxy.reset();
    await Promise.all([promoted.link.close(), former.stop(), ...attempts]);
    // A plain `close` would stay connected until the leases expire, which the final check reports as a leak.
    await witness.close({ finishMs: 0 });
  };
  const slowCommits = async (commitMs: number, forMs: number): Promise<void> => {
    standby.link.set({ delayMs: commitMs / 2 });
    await sleep(forMs);
    standby.link.set({ delayMs: 0 });
  };

  return {
    engine: "postgres-standby",
    what: ["a PostgreSQL primary and a synchronous standby", ...settings].join("; "),
    traits: first.traits,
    spec,
    ttlMs: usesDefaults ? DEFAULT_TTL_MS : SHORT_TTL_MS,
    roundingMs: 0,
    faults: [
      { name: "promotions after cancelled commits", essential: true, closes: "failover", run: failOver },
      { name: "commits cancelled", run: cancelCommits },
      { name: "slow commits", run: (forMs, choice) => slowCommits(choice.between(100, SLOW_COMMIT_MS), forMs) },
      frozen("standbys frozen", () => standby.server),
      restarted("primaries killed and restarted", () => primary),
    ],
    procedures: [
      {
        name: "promotions after cancelled commits",
        run: (stage) => stage.closing("failover", () => failOver(stage.random.between(2_000, 5_000), stage.random)),
      },
      { name: "commits cancelled", run: (stage) => cancelCommits(stage.random.between(2_000, 5_000), stage.random) },
      {
        name: "slow commits",
        async run() {
          const witness = await newWitness();
          const lock = await witness.acquire(newName());
          await slowCommits(SLOW_COMMIT_MS, DEFAULT_TTL_MS + 5_000);
          if (!lock.isHeld()) complaints.push(`${lock.name} was lost while commits took ${SLOW_COMMIT_MS} ms`);
          await witness.close({ finishMs: 0 });
        },
      },
    ],
    complaints,
    servers: () => probeTargets("postgres", [primary, standby.server]),
    serving: () =>
      until(
        "the standby is synchronous",
        async () => (await primary.query("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'")).length === 1,
      ),
    leftovers: () => leftovers(primary),
    remains: () => sessions(primary),
    logs: () => [primary.output(), standby.server.output()],
    stop: async () => {
      await proxy.close();
      await standby.stop();
      await primary.stop();
    },
  };
}
