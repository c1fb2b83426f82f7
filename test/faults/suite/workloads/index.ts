/** Every workload, by the name that `--workload` takes. */
import { attempts } from "./attempts.ts";
import { contention } from "./contention.ts";
import { elections, longHolds, observers, reads, shortTerms } from "./elections.ts";
import { evictions, jobs, queues, rateLimits, sets, transfers } from "./recipes.ts";
import { nestings } from "./nestings.ts";
import { redlockApi } from "./redlock-api.ts";
import { shortLivedManagers } from "./short-lived.ts";
import { steals } from "./steals.ts";
import { turns } from "./turns.ts";
import { transactions } from "./transactions.ts";
import { weights } from "./weights.ts";
import { singleFlights } from "./single-flights.ts";
import type { Workload } from "./workload.ts";

export const WORKLOADS: Readonly<Record<string, Workload>> = {
  contention,
  queues,
  sets,
  "rate-limits": rateLimits,
  weights,
  transfers,
  evictions,
  jobs,
  transactions,
  "long-holds": longHolds,
  elections,
  reads,
  observers,
  "short-lived": shortLivedManagers,
  "redlock-api": redlockApi,
  nestings,
  "single-flights": singleFlights,
  steals,
  turns,
  "short-terms": shortTerms,
  attempts,
};

/** The controller runs this one; see ../commands.ts. */
export const CLI_WORKLOAD = "cli";
export const WORKLOAD_NAMES: readonly string[] = [...Object.keys(WORKLOADS), CLI_WORKLOAD];

/** The workloads of the client that never writes, and so never learns from an error that its server was demoted. */
export const READ_ONLY_WORKLOADS: readonly string[] = ["reads", "observers"];
