/** What a commit must pass before it is published. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { join } from "node:path";
import { WORLD_NAMES } from "../../test/simulation/world-names.ts";
import type { Step } from "./attempts.ts";
import { recordsOf } from "./commit.ts";

/** An interruption repeats one part instead of all long tests. */
const LONG_TEST_PARTS = 8;
const OLDEST_NODE = "22.13.0";
const SIMULATION_SEEDS = 1_000;
const FAULT_MINUTES = 5;
const FAULTS_INCONCLUSIVE = 3;

export function releaseSteps(commit: string): Step[] {
  const longTests = Array.from({ length: LONG_TEST_PARTS }, (_, index) => ({
    name: `long-tests ${index + 1}`,
    args: ["scripts/test.ts", "--all", `--shard=${index + 1}/${LONG_TEST_PARTS}`],
  }));
  const simulations = WORLD_NAMES.map((world) => {
    const name = `simulation ${world}`;
    const from = seedOf(commit, name, 1e9);
    return { name, args: ["scripts/simulate.ts", `--world=${world}`, `--seeds=${SIMULATION_SEEDS}`, `--from=${from}`] };
  });
  const list = execFileSync(process.execPath, ["scripts/faults.ts", "--list"], { encoding: "utf8" });
  const runs = list.trim().split("\n");
  const faults = runs.map((run) => {
    const [engine, scenario] = run.split(" ");
    const name = `faults ${engine} ${scenario}`;
    const seed = seedOf(commit, name, 1e6);
    const flags = { engine, scenario, minutes: FAULT_MINUTES, seed, keep: join(recordsOf(commit), "histories") };
    return {
      name,
      args: ["scripts/faults.ts", ...Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)],
      inconclusiveCode: FAULTS_INCONCLUSIVE,
    };
  });
  return [
    { name: "gate", args: ["scripts/check.ts"] },
    { name: "oldest-node", args: ["scripts/test.ts", `--runtime=${OLDEST_NODE}`] },
    ...longTests,
    { name: "upgrades", args: ["scripts/upgrades.ts"] },
    ...simulations,
    ...faults,
  ];
}

/**
 * A seed below `limit` that is new for each commit, but the same in every attempt at a step. An inconclusive run may
 * have met a real fault, which a repetition with other faults and server settings would miss.
 */
function seedOf(commit: string, step: string, limit: number): number {
  return createHash("sha256").update(`${commit} ${step}`).digest().readUInt32BE() % limit;
}
