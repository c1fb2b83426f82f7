/** What a commit must pass before it is published. internals/releasing.md gives the reasons. */
import { createHash } from "node:crypto";
import { globSync } from "node:fs";
import { join } from "node:path";
import { LOW_PRIORITY } from "../test-runner/node-flags.ts";
import { isLong } from "../test-runner/run-file.ts";
import type { Stage } from "./run-check.ts";
import type { Step } from "./run-step.ts";

const ROOT = join(import.meta.dirname, "../..");
const OLDEST_NODE = "22.13.0";
/** The code that relies most on Node.js itself, and a connection to every engine. The soak runs the rest on that version. */
const OLDEST_NODE_TESTS = [
  "test/cli/run-exit-code.test.ts",
  "test/cli/run-guard.test.ts",
  "test/cli/run-postgres.test.ts",
  "test/cli/run-redis.test.ts",
  "test/cli/run-signals.test.ts",
  "test/cli/run-terminal.test.ts",
  "test/conformance/memory.test.ts",
  "test/conformance/memory-loss.test.ts",
  "test/conformance/redis.test.ts",
  "test/conformance/sqlite.test.ts",
  "test/connection",
  "test/consumers/quick.test.ts",
  "test/fence/sqlite-writes.test.ts",
  "test/fence/transaction-end.test.ts",
  "test/runtime",
  "test/testing",
  "test/thread",
];
/** The long files that every release must pass, by step. The others belong to the soak. */
const LONG_FILES = {
  "long topologies": [
    "test/conformance/postgres-pgbouncer-long.test.ts",
    "test/conformance/redis-cluster-long.test.ts",
    "test/conformance/redis-sentinel-long.test.ts",
  ],
  "long ensembles": [
    "test/conformance/mongodb-replica-set-long.test.ts",
    "test/conformance/zookeeper-ensemble-long.test.ts",
    "test/engines/zookeeper/lagging-follower-long.test.ts",
  ],
  "long outages": [
    "test/connection/packet-loss-long.test.ts",
    "test/engines/mysql/durable-grants-long.test.ts",
    "test/engines/mysql/recovery-long.test.ts",
    "test/engines/postgres/recovery-long.test.ts",
    "test/engines/redis/recovery-long.test.ts",
    "test/engines/redis/recovery-matrix-long.test.ts",
    "test/upgrade/recovery-pause-long.test.ts",
  ],
  "long properties": [
    "test/jobs/schedule-properties-long.test.ts",
    "test/fence/atomicity-long.test.ts",
    "test/simulation/outages-long.test.ts",
  ],
  "long holders": [
    "test/cli/run-deadline-long.test.ts",
    "test/engines/postgres/pglite-long.test.ts",
    "test/fence/orms-long.test.ts",
    "test/scenarios/rolling-deploy.test.ts",
  ],
  "long package": [
    "test/consumers/install-long.test.ts",
    "test/docs/service-long.test.ts",
    "test/docs/streams-long.test.ts",
    "test/integrations/nest-cron-long.test.ts",
    "test/lab/in-browser-long.test.ts",
    "test/release/rehearsal-long.test.ts",
  ],
};
/** Recovery depends on what a server reports about itself, which changes between versions. */
const REDIS_RECOVERY_FILES = [
  "test/engines/redis/cluster-flush.test.ts",
  "test/engines/redis/denied-info.test.ts",
  "test/engines/redis/flush.test.ts",
  "test/engines/redis/recovery-long.test.ts",
  "test/engines/redis/recovery-matrix-long.test.ts",
  "test/engines/redis/recovery.test.ts",
  "test/engines/redis/uncounted-flush-long.test.ts",
];
const SIMULATION_SEEDS = 400;
/** Fixed, like the seeds of the simulation. The soak draws new ones. */
const TEST_SEED = { HOLDFAST_SEED: "1" };

/** At least one deployment of each engine, and a replicated one where failover is part of the protocol. */
const CRASH_DEPLOYMENTS = [
  "sqlite",
  "redis-failover",
  "redis-cluster",
  "postgres-standby",
  "mysql",
  "redlock",
  "zookeeper",
  "mongodb-replica-set",
  "dynamodb",
  "kubernetes",
];
const RECOVERY_DEPLOYMENTS = ["redis", "postgres", "mysql"];
const SHORT_RECOVERY_DEPLOYMENTS = ["redis-failover-unconfirmed", "redis-cluster"];
/** The minutes that a fault run needs for its servers, its calibration and its final checks. */
const FAULT_OVERHEAD = { crashes: 0.65, recovery: 1.2, "short-recovery": 0.7 };

/** `directory` receives the histories of fault runs that do not pass. */
export function releaseStages(commit: string, directory: string): Stage[] {
  function faults(engine: string, scenario: keyof typeof FAULT_OVERHEAD, minutes: number): Stage {
    const name = `faults ${engine} ${scenario}`;
    const argsFor = (histories: string): string[] => {
      const flags = { engine, scenario, minutes, seed: seedOf(commit, name), keep: join(directory, histories) };
      return ["scripts/faults.ts", ...Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)];
    };
    const [args, repeatArgs] = [argsFor("histories-1"), argsFor("histories-2")];
    return [{ name, args, repeatArgs, failsOnNotes: true, minutes: minutes + FAULT_OVERHEAD[scenario] }];
  }

  const simulation: Step = {
    name: "simulation",
    args: [LOW_PRIORITY, "scripts/simulate.ts", `--seeds=${SIMULATION_SEEDS}`, "--from=1"],
    minutes: 7,
  };
  const upgrades = globSync("test/upgrade/*.test.ts", { cwd: ROOT }).filter((file) => !isLong(file));
  return [
    [gate(1)],
    [gate(2)],
    ...CRASH_DEPLOYMENTS.map((engine) => faults(engine, "crashes", 2)),
    ...Object.entries(LONG_FILES).map(([name, files]) => [tests(name, 4, ["--all"], files)]),
    [redisRecovery("newest")],
    [redisRecovery("valkey")],
    // The mixed fleets mostly wait, and the simulation uses one core, at low priority, and no real time.
    // Without a limit, a dozen files start while their servers do, and then delay each other beyond the engines' timeouts.
    [tests("upgrades", 7, ["--all", "--jobs=4"], upgrades.toSorted()), simulation],
    [tests("service-drill", 3, ["--all"], ["test/scenarios/service-drill-long.test.ts"])],
    // Each conformance file starts many child processes, which load TypeScript slowly there and starve the other files.
    [tests("oldest-node", 4, [`--runtime=${OLDEST_NODE}`, "--jobs=2"], OLDEST_NODE_TESTS)],
    ...RECOVERY_DEPLOYMENTS.map((engine) => faults(engine, "recovery", 3)),
    ...SHORT_RECOVERY_DEPLOYMENTS.map((engine) => faults(engine, "short-recovery", 3)),
  ];
}

export function stepNames(commit: string): string[] {
  return releaseStages(commit, "").flatMap((stage) => stage.map(({ name }) => name));
}

/** One half of `npm run check`. */
function gate(shard: 1 | 2): Step {
  const repeatFiles = { args: ["scripts/test.ts", "--jobs=1"] };
  return { name: `gate ${shard}`, args: ["scripts/check.ts", `--shard=${shard}/2`], minutes: 7, repeatFiles };
}

/** `server` is a value of `HOLDFAST_TEST_REDIS`. */
function redisRecovery(server: "newest" | "valkey"): Step {
  const step = tests(`redis ${server}`, 3, ["--all"], REDIS_RECOVERY_FILES);
  return { ...step, env: { ...step.env, HOLDFAST_TEST_REDIS: server } };
}

function tests(name: string, minutes: number, flags: readonly string[], selection: readonly string[]): Step {
  const command = ["scripts/test.ts", ...flags];
  const repeatFiles = { args: [...command, "--jobs=1"] };
  return { name, args: [...command, ...selection], env: TEST_SEED, minutes, repeatFiles };
}

/**
 * A seed that is new for each commit, but the same in every attempt at a step. An inconclusive run may have met a real
 * fault, which a repetition with other faults and server settings would miss.
 */
function seedOf(commit: string, step: string): number {
  return createHash("sha256").update(`${commit} ${step}`).digest().readUInt32BE() % 1e6;
}
