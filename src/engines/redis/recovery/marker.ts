/** One client's view of a server's recovery marker. scripts/recovery/marker.lua describes the marker and decides. */
import {
  PRIORITY,
  type RedisClient,
  replyCode,
  type Script,
  sendAgain,
  type SendOptions,
} from "../../../clients/redis/index.ts";
import type { OpenOptions } from "../../../core/contract/engine.ts";
import type { Loss } from "../../../core/contract/recovery-gate.ts";
import type { Clock } from "../../../runtime/clock.ts";
import { ConfigError } from "../../../runtime/errors.ts";
import type { RedisStoreOptions } from "../options.ts";
import { MARKER } from "../scripts.ts";
import { pause, STARTUP_MS, startupWaitMs } from "./startup.ts";

/** For the checks of a gate. A caller that waits for one keeps the process alive. */
export const BACKGROUND: SendOptions = { background: true, priority: PRIORITY.high };

/** Must call `args` whenever it writes the command, because they contain an age. */
export type RunScript = (script: Script, keys: [string], args: () => readonly string[]) => Promise<unknown>;

export type RecoveryOptions = RedisStoreOptions & Pick<OpenOptions, "onStartup">;

export interface CheckOptions {
  /** The channels for a roll call. Without them, a missing marker is created open. */
  readonly channels?: readonly string[];
  /** Leaves a flush to a later check. */
  readonly isPassive?: boolean;
  /** Answers the roll call with this deadline. */
  readonly answer?: { readonly deadline: string; readonly id: string };
}

export interface MarkerState {
  readonly loss: Loss | undefined;
  /** The time until a roll call ends without all answers; 0 if there is none. */
  readonly closedMs: number;
  /** The earliest time at which that happens. Monotonic. */
  readonly closedUntilMs: number | undefined;
  /** The time since the marker was created, which is when its roll call began. */
  readonly ageMs: number;
  /** A lower bound. */
  readonly uptimeMs: number;
  /** The error reply, if the server has refused to write the marker. */
  readonly refusal: string | undefined;
}

export class Marker {
  readonly key: string;
  readonly #clock: Clock;
  readonly #recoveryMs: number;
  readonly #onStartup: RecoveryOptions["onStartup"];
  readonly #closing: AbortSignal;
  /** The last reply, which is the only evidence of a loss if the marker has been lost too. */
  #known = { server: "", createdAt: "0", lossAt: "0", cause: "-" };
  /** When the command of that reply was sent. Monotonic. */
  #knownAtMs = 0;
  /** When the marker of that reply was created, if it identifies the server. Monotonic. */
  #createdAtMs: number | undefined;
  #isPastStartup = false;

  constructor(
    key: string,
    { clock, recoveryMs, onStartup }: Pick<RecoveryOptions, "clock" | "recoveryMs" | "onStartup">,
    closing: AbortSignal,
  ) {
    this.#closing = closing;
    this.key = key;
    this.#clock = clock;
    this.#recoveryMs = recoveryMs;
    this.#onStartup = onStartup;
  }

  /** For how long the marker has existed. Undefined if it cannot reveal a restart. */
  guardedMs(): number | undefined {
    return this.#createdAtMs === undefined ? undefined : this.#clock.monotonicMs() - this.#createdAtMs;
  }

  /** Rejects with the client's error, or with `ConfigError` if the account may not use the key. */
  async check(run: RunScript, { channels = [], isPassive, answer }: CheckOptions): Promise<MarkerState> {
    let sentAtMs = 0;
    // An age that has waited for a connection would say that the former server has served until just now, and so date its loss again.
    const args = (): string[] => {
      sentAtMs = this.#clock.monotonicMs();
      const known = this.#known;
      return [
        known.server,
        String(Math.ceil(sentAtMs - this.#knownAtMs)),
        known.createdAt,
        known.lossAt,
        known.cause,
        String(Math.ceil(this.#recoveryMs)),
        channels.join(" "),
        isPassive === true ? "1" : "",
        answer?.deadline ?? "",
        answer?.id ?? "",
      ];
    };
    const reply = await run(MARKER, [this.key], args).catch((error: unknown) =>
      Promise.reject(explainDenial(error, this.key)),
    );
    const [server, createdAt, lossAt, cause, lossAgeMs, closedMs, ageMs, uptimeMs, refusal] = reply as Reply;
    this.#known = { server, createdAt, lossAt, cause };
    this.#knownAtMs = sentAtMs;
    this.#createdAtMs = server.startsWith("-") || refusal ? undefined : sentAtMs - Number(ageMs);
    return {
      loss:
        cause === "restart" || cause === "failover" || cause === "flush"
          ? { cause, ageMs: Number(lossAgeMs) }
          : undefined,
      closedMs: Number(closedMs),
      // The script has rounded up.
      closedUntilMs: closedMs === "0" ? undefined : sentAtMs + Number(closedMs) - 1,
      ageMs: Number(ageMs),
      uptimeMs: Number(uptimeMs),
      refusal: refusal || undefined,
    };
  }

  /** Like `check`, but the first call waits for a new server's startup and then checks again. */
  async checkAfterStartup(run: RunScript, options: CheckOptions): Promise<MarkerState> {
    const state = await this.check(run, options);
    const waitMs = this.#isPastStartup || state.loss !== undefined ? 0 : this.#startupWaitMs(state);
    if (waitMs > 0) {
      const startup = pause(waitMs, this.#closing);
      this.#onStartup?.(startup);
      await startup;
    }
    const final = waitMs > 0 ? await this.check(run, options) : state;
    this.#isPastStartup = true;
    return final;
  }

  #startupWaitMs({ uptimeMs, ageMs }: MarkerState): number {
    const server = { runId: this.#known.server, uptimeMs, reachableMs: ageMs };
    return startupWaitMs(server, STARTUP_MS, { clock: this.#clock, recoveryMs: this.#recoveryMs });
  }
}

/** Returns a `ConfigError` if the account may not use the marker `key`, and otherwise `error`. */
export function explainDenial(error: unknown, key: string): unknown {
  if (replyCode(error) !== "NOPERM" || !/\bkeys?\b/.test((error as Error).message)) return error;
  return new ConfigError(
    `the Redis ACL must allow the key ${key}, in which Holdfast records restarts and failovers (~PREFIX* covers it and the locks): ${(error as Error).message}`,
    { cause: error },
  );
}

/** A plain URL that leads to one node of a Cluster is unguarded if another node has the marker. */
export function unlessMoved(error: unknown): undefined {
  if (replyCode(error) !== "MOVED") throw error;
}

/** Runs the script on whichever connection leads to its key. */
export function through(redis: RedisClient, options: SendOptions): RunScript {
  return (script, keys, lateArgs) => sendAgain(() => redis.run(script, keys, [], { ...options, lateArgs }));
}

type Reply = [string, string, string, string, string, string, string, string, string];
