/** The recovery of one server or Sentinel group: a gate for restarts and failovers, and a roll call for flushes. */
import {
  type NewConnection,
  PRIORITY,
  type RedisClient,
  RedisReplyError,
  replyCode,
  type SendOptions,
} from "../../../clients/redis/index.ts";
import { type ExpectLoss, type Loss, RecoveryGate, recoveryError } from "../../../core/contract/recovery-gate.ts";
import { systemClock } from "../../../runtime/clock.ts";
import { ClosedError } from "../../../runtime/errors.ts";
import { waitAtMost } from "../../../runtime/timeouts.ts";
import { toEngineError } from "../errors.ts";
import { RECOVERY_MARKER } from "../keys.ts";
import type { Wakeups } from "../wakeups.ts";
import {
  BACKGROUND,
  type CheckOptions,
  Marker,
  type MarkerState,
  type RecoveryOptions,
  type RunScript,
  through,
  unlessMoved,
} from "./marker.ts";
import type { Recovery } from "./recovery.ts";
import type { Restorer } from "./restorer.ts";
import { listedIn, RollCall } from "./roll-call.ts";
import { pause } from "./startup.ts";

/** A roll call that takes longer is waiting for a blocked process, and counts as an outage. */
const ROLL_CALL_PATIENCE_MS = 500;
/** How long `close` waits for the server to take this client off the roll. */
const LEAVE_PATIENCE_MS = 500;

export class ServerRecovery implements Recovery {
  readonly rollCall: RollCall;
  readonly #redis: RedisClient;
  readonly #options: RecoveryOptions;
  readonly #wakeups: Wakeups;
  readonly #closing = new AbortController();
  readonly #marker: Marker;
  readonly #gate: RecoveryGate;
  /** The runs of the marker's script that are in flight. */
  readonly #runs = new Set<Promise<unknown>>();
  #isClosed = false;
  #reopening: Promise<void> | undefined;

  constructor(redis: RedisClient, options: RecoveryOptions, wakeups: Wakeups, restorer: Restorer) {
    const { clock, prefix, recoveryMs } = options;
    this.#redis = redis;
    this.#options = options;
    this.#wakeups = wakeups;
    this.#marker = new Marker(prefix + RECOVERY_MARKER, options, this.#closing.signal);
    this.#gate = new RecoveryGate(clock, recoveryMs, (expectLoss) => this.#readLoss(expectLoss));
    this.rollCall = new RollCall(redis, options, restorer, (answer) => this.#check({ answer }));
  }

  gateOf(): RecoveryGate {
    return this.#gate;
  }

  sinceLossMs(): number {
    return this.#gate.sinceLossMs();
  }

  guardedMs(): number | undefined {
    return this.#marker.guardedMs();
  }

  /** request.lua receives this marker as a key instead. */
  sealOf(): readonly string[] {
    return [];
  }

  async open(): Promise<void> {
    await this.#gate.refresh(this.#options.clock.monotonicMs());
    // A process that exited before it had heard a roll call would keep the server closed.
    if (this.#isClosed) await this.reopened().catch(ignore);
  }

  async checkConnection(connection: NewConnection): Promise<void> {
    const options = { channels: this.rollCall.channels, isPassive: true };
    const run: RunScript = (script, keys, args) => connection.run(script, keys, args());
    await this.#gate.verify((expectLoss) =>
      this.#marker.check(run, options).then((state) => lossOf(state, expectLoss), unlessMoved),
    );
  }

  /** Starts a roll call if the marker is missing, and resolves when the server is open. Rejects if that takes long. */
  reopened(): Promise<void> {
    this.#reopening ??= this.#pollUntilOpen().finally(() => (this.#reopening = undefined));
    return this.#reopening;
  }

  /** A subscriber that disconnects without answering a roll call would keep the server closed. */
  async close(): Promise<void> {
    this.#closing.abort(new ClosedError());
    const alive = systemClock.stayAlive();
    await waitAtMost(systemClock, LEAVE_PATIENCE_MS, this.#leaveRoll());
    await this.rollCall.finish();
    alive.cancel();
  }

  /** Afterwards, this client has heard every call that has counted it. */
  async #leaveRoll(): Promise<void> {
    // A call that one of them starts must find a subscriber.
    await Promise.allSettled(this.#runs);
    await this.#wakeups.leaveRollCalls();
  }

  async #pollUntilOpen(): Promise<void> {
    // A roll call that nobody hears lasts for `recoveryMs`.
    if (this.#wakeups.isDormant) await this.#wakeups.resubscribe();
    for (let pauseMs = 1; ; pauseMs *= 2) {
      const { closedMs, ageMs, refusal } = await this.#check({});
      if (refusal !== undefined) throw toEngineError(new RedisReplyError(refusal));
      if (closedMs === 0) return;
      if (Math.max(ageMs, pauseMs) > ROLL_CALL_PATIENCE_MS)
        throw recoveryError("flush", closedMs, this.#options.recoveryMs);
      await pause(pauseMs, this.#closing.signal);
    }
  }

  async #readLoss(expectLoss: ExpectLoss): Promise<Loss | undefined> {
    try {
      const state = await this.#marker.checkAfterStartup(this.#runner(BACKGROUND), {
        channels: this.rollCall.channels,
        isPassive: this.#wakeups.isDormant || this.#closing.signal.aborted,
      });
      this.#isClosed = state.closedMs > 0;
      return lossOf(state, expectLoss);
    } catch (error) {
      if (replyCode(error) === "MOVED") return undefined;
      throw toEngineError(error);
    }
  }

  /** The gate learns the result too: the answers to a roll call can bring back a loss that the flush had erased. */
  async #check(options: CheckOptions): Promise<MarkerState> {
    const { channels } = this.rollCall;
    const isPassive = this.#closing.signal.aborted;
    const checking = this.#marker.check(this.#runner({ priority: PRIORITY.high }), { ...options, channels, isPassive });
    await this.#gate
      .verify(async (expectLoss) => lossOf(await checking, expectLoss))
      .catch((error: unknown) => Promise.reject(toEngineError(error)));
    return await checking;
  }

  #runner(options: SendOptions): RunScript {
    const run = through(this.#redis, options);
    return (script, keys, args) => listedIn(this.#runs, run(script, keys, args));
  }
}

/** A roll call that ends without all answers becomes a loss, which another client may be the one to record. */
function lossOf({ loss, closedUntilMs }: MarkerState, expectLoss: ExpectLoss): Loss | undefined {
  if (closedUntilMs !== undefined) expectLoss(closedUntilMs);
  return loss;
}

function ignore(): void {}
