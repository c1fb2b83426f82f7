/** The handle that the caller gets. Its state is in a `Hold`, so that it is noticed when the handle is garbage collected. */
import type { LockMode } from "../contract/queue.ts";
import type { Hold } from "./hold.ts";
import type { RenewOptions } from "./options.ts";

/** `inspect.custom` of `node:util`, also where that module is missing. */
const SHOWN = Symbol.for("nodejs.util.inspect.custom");
/** Used by `holdfast/redlock`; not part of the public API. */
const SET_AUTO_RENEW = Symbol.for("holdfast.setAutoRenew");

export interface HeldLock extends AsyncDisposable {
  readonly name: string;
  readonly mode: LockMode;
  /** Fencing token: grows with every grant of this name. Send it along with every write that the lock protects. */
  readonly token: bigint;
  /**
   * Aborts on loss, with a `LockLostError` as its reason, `graceMs` before the deadline at the latest. Not on release.
   * The lock is kept as long as this signal has listeners or either of the two can be reached. A signal that you make
   * from it with `AbortSignal.any` does not keep the lock.
   */
  readonly signal: AbortSignal;
  /** Whether the lock is held now, computed from the clocks. False while the clocks disagree (after a suspend). */
  isHeld(): boolean;
  /** Throws what `isHeld` would deny: `LockLostError`, or `ClosedError` after release. */
  assertHeld(): void;
  /** Milliseconds to the deadline; 0 when not held. */
  remainingMs(): number;
  /**
   * Makes the lease full again now. Not needed in ordinary use: that happens by itself. With `ttlMs` the lease has that length
   * from now on.
   * Errors: `EngineUnavailableError`, `LockLostError`; with `ttlMs` also `ConfigError`, and `NotSupportedError` where the lease is
   * a session's (`traits.lease`). Cost: one round trip.
   */
  renew(options?: RenewOptions): Promise<void>;
  /**
   * Hands the lock over to another process: returns the text with which `locks.takeOver` gets it there, once. Nobody else gets it in
   * between. This handle has ended then, for the reason "handed-over", and `request` resolves as usual.
   * Taken over by nobody, the lock is free after `ttlMs` (default: its lease).
   * Errors: `EngineUnavailableError` (the lock is given back then, and `request` rejects with `LockLostError`), `LockLostError`,
   * `NotSupportedError` where `traits.handOver` is false. Cost: one round trip.
   */
  handOver(options?: RenewOptions): Promise<string>;
  /**
   * Gives the lock back. Resolves when the engine has confirmed it, the lease has run out or the manager is closed. Never
   * throws for a lost lock; twice is harmless. Cost: one round trip.
   */
  release(): Promise<void>;
  toJSON(): { name: string; mode: LockMode; token: string };
}

/** What each signal keeps from being garbage collected. */
const keptBy = new WeakMap<AbortSignal, unknown>();

/**
 * A signal that aborts with the first of `sources`. While it can be reached or has listeners (Node sees to the latter),
 * `kept` is not garbage collected.
 */
export function signalKeeping(kept: unknown, sources: AbortSignal[]): AbortSignal {
  const signal = AbortSignal.any(sources);
  keptBy.set(signal, kept);
  return signal;
}

class Handle implements HeldLock {
  readonly #hold: Hold;
  readonly #stop: AbortSignal | undefined;
  /** Garbage collected when neither the handle nor its signal can be reached. */
  readonly #reachable = {};
  #signal: AbortSignal | undefined;

  constructor(hold: Hold, stop: AbortSignal | undefined) {
    this.#hold = hold;
    this.#stop = stop;
    hold.deliver(this.#reachable);
  }

  get name(): string {
    return this.#hold.name;
  }

  get mode(): LockMode {
    return this.#hold.mode;
  }

  get token(): bigint {
    return this.#hold.token;
  }

  get signal(): AbortSignal {
    const { signal } = this.#hold;
    this.#signal ??= signalKeeping(this.#reachable, this.#stop === undefined ? [signal] : [signal, this.#stop]);
    return this.#signal;
  }

  isHeld(): boolean {
    return this.#hold.isHeld();
  }

  assertHeld(): void {
    if (!this.#hold.isHeld()) throw this.#hold.notHeld();
  }

  remainingMs(): number {
    return this.#hold.remainingMs();
  }

  renew(options: RenewOptions = {}): Promise<void> {
    return this.#hold.renew(options);
  }

  handOver(options: RenewOptions = {}): Promise<string> {
    return this.#hold.handOver(options);
  }

  release(): Promise<void> {
    return this.#hold.release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#hold.release();
  }

  toJSON(): { name: string; mode: LockMode; token: string } {
    return { name: this.name, mode: this.mode, token: String(this.token) };
  }

  [SET_AUTO_RENEW](isOn: boolean): void {
    this.#hold.setAutoRenew(isOn);
  }

  /** What `console.log` shows: a class without fields would be empty. */
  [SHOWN](): object {
    return this.toJSON();
  }
}

/** `stop` aborts the handle's signal too. */
export function handleFor(hold: Hold, stop?: AbortSignal): HeldLock {
  return new Handle(hold, stop);
}
