/**
 * Checks the recovery gate ahead of a handoff, so that the check does not delay the next holder. Only waiters in a queue
 * that is moving cause checks. A candidate that waits for hours causes none.
 */
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import { TransientMap } from "../../runtime/transient.ts";
import type { RequestSpec } from "../contract/engine.ts";
import type { RecoveryGate } from "../contract/recovery-gate.ts";

/** For how long a sign of movement counts. It spans more than one keep-alive, whose answer can bring the next sign. */
const MOVING_MS = 5_000;
/** The shortest interval between two rounds, for a gate whose checks fail or take long. */
const MIN_INTERVAL_MS = 100;

type GateOf = (spec: RequestSpec) => RecoveryGate | undefined;

export class GateUpkeep {
  readonly #clock: Clock;
  readonly #alarms: Alarms;
  readonly #gateOf: GateOf;
  /** The waiters that expect a handoff, and until when. Monotonic. */
  readonly #waiters = new TransientMap<RequestSpec, number>();
  /** When a waiter last saw a new holder. Monotonic. */
  readonly #movedAtMs = new WeakMap<RequestSpec, number>();
  #lastHandoffMs = -Infinity;
  #alarm: Alarm | undefined;

  constructor(clock: Clock, alarms: Alarms, gateOf: GateOf) {
    this.#clock = clock;
    this.#alarms = alarms;
    this.#gateOf = gateOf;
  }

  /** A request has joined a queue. It expects a handoff if this client has just had one. */
  queued(spec: RequestSpec): void {
    if (this.#clock.monotonicMs() < this.#lastHandoffMs + MOVING_MS) this.#expectHandoff(spec);
  }

  /** The lock for which `spec` waits has changed its holder. A single change, as of a leader, is no movement. */
  moved(spec: RequestSpec): void {
    const nowMs = this.#clock.monotonicMs();
    const isMoving = this.#waiters.has(spec) || nowMs < (this.#movedAtMs.get(spec) ?? -Infinity) + MOVING_MS;
    if (isMoving) this.#expectHandoff(spec);
    else this.#movedAtMs.set(spec, nowMs);
  }

  /** The store has granted a waiter. A check that is still missing runs while its lease is renewed. */
  handedOff(spec: RequestSpec): void {
    const gate = this.#gateOf(spec);
    if (gate === undefined) return;
    this.#waiters.delete(spec);
    this.#lastHandoffMs = this.#clock.monotonicMs();
    gate.prefetch();
  }

  /** A waiter has ended without a grant. */
  left(spec: RequestSpec): void {
    this.#waiters.delete(spec);
  }

  #expectHandoff(spec: RequestSpec): void {
    const gate = this.#gateOf(spec);
    if (gate === undefined) return;
    const nowMs = this.#clock.monotonicMs();
    this.#waiters.set(spec, nowMs + MOVING_MS);
    if (this.#alarm === undefined) this.#schedule(Math.max(gate.nextCheckAtMs, nowMs));
  }

  #schedule(atMs: number): void {
    if (atMs !== Infinity) this.#alarm = this.#alarms.set(atMs, () => this.#check());
  }

  #check(): void {
    this.#alarm = undefined;
    const nowMs = this.#clock.monotonicMs();
    const gates = new Set<RecoveryGate | undefined>();
    for (const [spec, untilMs] of this.#waiters) {
      if (nowMs < untilMs) gates.add(this.#gateOf(spec));
      else this.#waiters.delete(spec);
    }
    for (const gate of gates) gate?.prefetch();
    const dueAtMs = Math.min(...[...gates].map((gate) => gate?.nextCheckAtMs ?? Infinity));
    this.#schedule(Math.max(dueAtMs, nowMs + MIN_INTERVAL_MS));
  }
}
