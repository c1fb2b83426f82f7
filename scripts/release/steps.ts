/** What a commit must pass before it is published. */
import { execFileSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { WORLD_NAMES } from "../../test/simulation/world-names.ts";
import type { Step } from "./attempts.ts";

/** An interruption repeats one part instead of all long tests. */
const LONG_TEST_PARTS = 8;
const OLDEST_NODE = "22.13.0";
const SIMULATION_SEEDS = 1_000;
const FAULT_MINUTES = 5;
const FAULTS_INCONCLUSIVE = 3;

/** Each call draws new seeds. `histories` is the directory for fault runs that do not pass. */
export function releaseSteps(histories: string): Step[] {
  const longTests = Array.from({ length: LONG_TEST_PARTS }, (_, index) => ({
    name: `long-tests ${index + 1}`,
    args: ["scripts/test.ts", "--all", `--shard=${index + 1}/${LONG_TEST_PARTS}`],
  }));
  const simulations = WORLD_NAMES.map((world) => ({
    name: `simulation ${world}`,
    args: ["scripts/simulate.ts", `--world=${world}`, `--seeds=${SIMULATION_SEEDS}`, `--from=${randomInt(1e9)}`],
  }));
  const list = execFileSync(process.execPath, ["scripts/faults.ts", "--list"], { encoding: "utf8" });
  const runs = list.trim().split("\n");
  const faults = runs.map((run) => {
    const [engine, scenario] = run.split(" ");
    const flags = { engine, scenario, minutes: FAULT_MINUTES, seed: randomInt(1e6), keep: histories };
    return {
      name: `faults ${engine} ${scenario}`,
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
