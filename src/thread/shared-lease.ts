/**
 * State in shared memory, which the main thread can read while its event loop is blocked. Every access is atomic to
 * prevent reordering.
 */
import type { Lease } from "../core/contract/engine.ts";
import { LOSS_REASONS, type LossReason } from "../runtime/errors.ts";

const micros = (ms: number): bigint => BigInt(Math.floor(ms * 1_000));
const millis = (us: bigint): number => Number(us) / 1_000;

/** When the event loop of the main thread has last run. */
export class Heartbeat {
  readonly buffer: SharedArrayBuffer;
  readonly #cell: BigInt64Array;

  constructor(buffer: SharedArrayBuffer = new SharedArrayBuffer(8)) {
    this.buffer = buffer;
    this.#cell = new BigInt64Array(buffer);
  }

  /** Monotonic. */
  get atMs(): number {
    return millis(Atomics.load(this.#cell, 0));
  }

  record(nowMs: number): void {
    Atomics.store(this.#cell, 0, micros(nowMs));
  }
}

/** How often the lease has been written. */
const VERSION = 0;
/** The position in `LOSS_REASONS`, counted from 1; 0: not lost. */
const LOSS = 1;
/** When the main thread took the grant; 0: not yet. */
const TAKEN = 2;
/** Two leases of three cells. They are written in turn, so a thread that dies while it writes one leaves the other. */
const LEASES = 3;
const FROM_MONOTONIC = 0;
const FROM_WALL = 1;
const TTL = 2;
/** When renewals must stop; 0: never. */
const RENEW_UNTIL = 9;
const CELLS = 10;

/** The index of the first cell of a lease version. */
const leaseAt = (version: bigint): number => LEASES + 3 * Number(version % 2n);

const WITHDRAWN = -1n;

/** The lease of one grant. The lock thread writes it; the main thread reads it and claims the grant. */
export class SharedLease {
  readonly buffer: SharedArrayBuffer;
  readonly #cells: BigInt64Array;

  constructor(buffer: SharedArrayBuffer = new SharedArrayBuffer(8 * CELLS)) {
    this.buffer = buffer;
    this.#cells = new BigInt64Array(buffer);
  }

  read(): Lease {
    const cells = this.#cells;
    for (;;) {
      const version = Atomics.load(cells, VERSION);
      const at = leaseAt(version);
      const monoMs = millis(Atomics.load(cells, at + FROM_MONOTONIC));
      const wallMs = millis(Atomics.load(cells, at + FROM_WALL));
      const ttlMs = millis(Atomics.load(cells, at + TTL));
      // A changed version means that the read may be torn.
      if (Atomics.load(cells, VERSION) === version) return { from: { monoMs, wallMs }, ttlMs };
    }
  }

  write({ from, ttlMs }: Lease): void {
    const cells = this.#cells;
    const version = Atomics.load(cells, VERSION) + 1n;
    const at = leaseAt(version);
    Atomics.store(cells, at + FROM_MONOTONIC, micros(from.monoMs));
    Atomics.store(cells, at + FROM_WALL, micros(from.wallMs));
    Atomics.store(cells, at + TTL, micros(ttlMs));
    Atomics.store(cells, VERSION, version);
  }

  /** Why the lock is lost; undefined: it is not. */
  get loss(): LossReason | undefined {
    const number = Atomics.load(this.#cells, LOSS);
    return number === 0n ? undefined : LOSS_REASONS[Number(number) - 1];
  }

  lose(reason: LossReason): void {
    Atomics.store(this.#cells, LOSS, BigInt(LOSS_REASONS.indexOf(reason) + 1));
  }

  /** Main thread: takes the grant. False when the lock thread has withdrawn it. */
  take(nowMs: number): boolean {
    return Atomics.compareExchange(this.#cells, TAKEN, 0n, micros(nowMs)) === 0n;
  }

  /** Lock thread: withdraws a grant that the main thread has not taken. False when it has. */
  withdraw(): boolean {
    return Atomics.compareExchange(this.#cells, TAKEN, 0n, WITHDRAWN) === 0n;
  }

  /** Set by the main thread. Monotonic. */
  get renewUntilMs(): number {
    return millis(Atomics.load(this.#cells, RENEW_UNTIL)) || Infinity;
  }

  set renewUntilMs(atMs: number) {
    Atomics.store(this.#cells, RENEW_UNTIL, atMs > Number.MAX_SAFE_INTEGER ? 0n : micros(Math.max(atMs, 1)));
  }

  /** Monotonic. */
  get takenAtMs(): number {
    return millis(Atomics.load(this.#cells, TAKEN));
  }
}
