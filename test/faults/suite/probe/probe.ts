/** Runs the probe process, which tells a slow server from a slow lock, and records its late writes as stalls. */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { HistoryRecorder, type HistorySink } from "../../../../engine-kit/history/index.ts";
import { killAtExit } from "../../../../servers/exit-cleanup.ts";
import { MIN_STALL_MS } from "../stalls.ts";
import type { ProbeSample, ProbeTarget } from "./target.ts";

/** The probe's name in a history. */
export const PROBE = "probe";
const UPDATE_INTERVAL_MS = 250;

export interface ProbeReport {
  /** How many servers answered. */
  readonly servers: number;
  readonly writes: number;
  readonly lateWrites: number;
  readonly slowestMs: number;
  /** Why a server was not measured. */
  readonly problems: readonly string[];
}

export class Probe {
  readonly #targets: () => readonly ProbeTarget[];
  readonly #recorder: HistoryRecorder;
  readonly #child: ChildProcess;
  readonly #exited: Promise<unknown[]>;
  readonly #updating: NodeJS.Timeout;
  readonly #answered = new Set<string>();
  readonly #lastErrors = new Map<string, string>();
  readonly #counts = { writes: 0, lateWrites: 0, slowestMs: 0 };
  #report: Promise<ProbeReport> | undefined;

  /** `targets` is called repeatedly, because faults replace servers. */
  constructor(targets: () => readonly ProbeTarget[], history: HistorySink) {
    this.#targets = targets;
    this.#recorder = new HistoryRecorder(PROBE, history);
    this.#child = fork(join(import.meta.dirname, "probe-program.ts"), { execArgv: [] });
    this.#exited = once(this.#child, "exit").finally(killAtExit(this.#child));
    this.#child.on("message", (sample: ProbeSample) => this.#record(sample));
    this.#updating = setInterval(() => this.#child.send(targets(), () => {}), UPDATE_INTERVAL_MS);
  }

  /** The totals so far. */
  get counts(): Pick<ProbeReport, "writes" | "lateWrites"> {
    return { ...this.#counts };
  }

  /** Resolves when the probe has closed its connections. */
  stop(): Promise<ProbeReport> {
    return (this.#report ??= this.#stop());
  }

  async #stop(): Promise<ProbeReport> {
    clearInterval(this.#updating);
    this.#child.removeAllListeners("message");
    this.#recorder.close();
    if (this.#child.connected) this.#child.disconnect();
    const [code, signal] = await this.#exited;
    const problems = this.#targets()
      .map(({ url }) => new URL(url).host)
      .filter((server) => !this.#answered.has(server))
      .map((server) => `the probe never wrote to ${server}: ${this.#lastErrors.get(server) ?? "no response"}`);
    if (code !== 0) problems.push(`the probe ended with ${String(code ?? signal)}`);
    return { servers: this.#answered.size, ...this.#counts, problems };
  }

  #record({ server, fromMs, toMs, isValid, error }: ProbeSample): void {
    if (error === undefined) this.#answered.add(server);
    else this.#lastErrors.set(server, error);
    if (!isValid) return;
    this.#counts.writes++;
    this.#counts.slowestMs = Math.max(this.#counts.slowestMs, Math.round(toMs - fromMs));
    if (toMs - fromMs < MIN_STALL_MS) return;
    this.#counts.lateWrites++;
    this.#recorder.tell({ kind: "stalled", fromMs }, toMs);
  }
}
