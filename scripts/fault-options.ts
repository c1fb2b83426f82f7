/** The command-line options that `npm run faults` and `npm run soak` share. */
import { isRecovery, SCENARIOS, type Scenario } from "../test/faults/suite/deployment.ts";
import { DEPLOYMENTS, RECOVERY_DEPLOYMENTS } from "../test/faults/suite/deployments/index.ts";
import { type Load, LOADS } from "../test/faults/suite/load.ts";
import { usage } from "./usage.ts";

export const COMMON_OPTIONS = {
  engine: { type: "string", multiple: true },
  scenario: { type: "string", multiple: true },
  load: { type: "string", default: "calibrated" },
  minutes: { type: "string", default: "1" },
  release: { type: "string" },
  keep: { type: "string" },
  help: { type: "boolean", short: "h", default: false },
} as const;

export const COMMON_HELP: string = `  --engine NAME     repeatable: ${Object.keys(DEPLOYMENTS).join(", ")} (default: all)
  --scenario NAME   repeatable: ${SCENARIOS.join(", ")} (default: all but blocked-loops)
  --load NAME       ${LOADS.join(" or ")} (default: calibrated; saturation always has the full load)
  --minutes N       how long each run starts new faults (default: 1)
  --release COMMIT  test that release instead of this checkout
  --keep DIRECTORY  keep the histories of runs that do not pass`;

/** The final checks, and the procedure in progress when the time is up, take a few minutes at most. */
export const OVERTIME_MS: number = 10 * 60_000;

export interface Plan {
  readonly runs: readonly { readonly engine: string; readonly scenario: Scenario; readonly load: Load }[];
  readonly minutes: number;
}

export function oneOf<T extends string>(flag: string, given: readonly string[], choices: readonly T[]): readonly T[] {
  const unknown = given.find((value) => !choices.includes(value as T));
  if (unknown !== undefined) usage(`--${flag} must be one of ${choices.join(", ")}; received ${unknown}`);
  return given as readonly T[];
}

export function plan(values: {
  engine?: string[];
  scenario?: string[];
  load: string;
  minutes: string;
  release?: string;
}): Plan {
  const all = Object.keys(DEPLOYMENTS);
  const isAll = values.engine?.includes("all") ?? true;
  const engines = isAll ? all : oneOf("engine", values.engine ?? [], all);
  const scenarios = oneOf(
    "scenario",
    values.scenario ?? SCENARIOS.filter((scenario) => scenario !== "blocked-loops"),
    SCENARIOS,
  );
  const [load] = oneOf("load", [values.load], LOADS);
  const minutes = Number(values.minutes);
  if (!(minutes > 0 && minutes <= 600)) usage(`--minutes must be above 0 and at most 600; received ${values.minutes}`);
  const runs = engines
    .flatMap((engine) =>
      scenarios.map((scenario) => ({ engine, scenario, load: scenario === "saturation" ? "full" : load })),
    )
    // The memory deployment is built from this checkout's internals, in one thread.
    .filter(
      ({ engine, scenario }) => engine !== "memory" || (values.release === undefined && scenario !== "blocked-loops"),
    )
    .filter(({ engine, scenario }) => !isRecovery(scenario) || engine in RECOVERY_DEPLOYMENTS)
    // Older releases lack these engines, so they must be named.
    .filter(({ engine }) => values.release === undefined || !isAll || !/^(mongodb|kubernetes|dynamodb)/.test(engine))
    // Their handoffs do not depend on the length of the lease.
    .filter(({ engine, scenario }) => scenario !== "long-leases" || !/^(redlock|zookeeper)/.test(engine));
  if (runs.length === 0)
    usage(
      "memory supports neither --release nor blocked-loops, Redlock and ZooKeeper do not support long-leases, " +
        `and the recovery scenarios require one of ${Object.keys(RECOVERY_DEPLOYMENTS).join(", ")}`,
    );
  return { runs, minutes };
}
