/** The commands of a peer, shared by child processes and simulated peers. */
import assert from "node:assert/strict";
import { appendFile, mkdir, readdir, readFile, rename, unlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { sleep, systemClock } from "../src/runtime/clock.ts";
import type { AcquireOptions, HeldLock, LockManager, LockMode, LossReason, NamedLock } from "../src/index.ts";
import { LockLostError } from "../src/index.ts";

/** The options that can be sent to a peer, which excludes the signal. */
export type PeerOptions = Omit<AcquireOptions, "signal"> & {
  /** Selects a semaphore. */
  readonly permits?: number;
  readonly weight?: number;
  /** Makes `acquire` campaign in an election, with this value and without the other options. */
  readonly candidate?: string;
};

/** A snapshot of a handle's state. */
export interface Look {
  readonly token: bigint;
  readonly mode: LockMode;
  readonly held: boolean;
  readonly remainingMs: number;
  readonly aborted: boolean;
  readonly reason: LossReason | undefined;
}

/** A workload that acquires a lock repeatedly and checks for conflicting holders while it holds it. */
export interface Contention {
  readonly name: string;
  /** One entry per turn. */
  readonly turns: readonly PeerOptions[];
  /** A directory shared by all contenders. It contains `counter` and one file per current holder. */
  readonly directory: string;
  /** The maximum number of concurrent shared holders. */
  readonly limit: number;
}

export interface Contended {
  /** The tokens of the exclusive turns, in order. */
  readonly tokens: readonly bigint[];
  /** The violations observed while holding the lock. */
  readonly violations: readonly string[];
}

/** `key` names a handle for later commands. */
export interface PeerHandsInterface {
  acquire(key: string, name: string, options?: PeerOptions): Promise<Look>;
  tryAcquire(key: string, name: string, options?: PeerOptions): Promise<Look | null>;
  /** Aborts a pending `acquire`, which rejects with an error named "PeerAbort". */
  abort(key: string): Promise<void>;
  look(key: string): Promise<Look>;
  renew(key: string): Promise<void>;
  handOver(key: string, ttlMs: number): Promise<string>;
  release(key: string): Promise<void>;
  /**
   * Drops the handle and collects garbage until a warning is emitted or `patienceMs` has passed. Resolves to the
   * warnings. With `listening`, the dropped signal has a listener.
   */
  forget(key: string, patienceMs: number, listening?: boolean): Promise<readonly string[]>;
  contend(program: Contention): Promise<Contended>;
  /** Blocks the event loop, then reports the handle's state before and after timers have run. */
  block(key: string, ms: number): Promise<{ readonly first: Look; readonly afterwards: Look }>;
  /**
   * Acquires `name` repeatedly in three loops; each callback appends "begin" and "end" to `file`. On a termination signal,
   * the callbacks get a minute to finish.
   */
  workUntilTold(name: string, file: string): Promise<void>;
  close(): Promise<void>;
}

class PeerAbort extends Error {
  override readonly name: string = "PeerAbort";
}

export class PeerHands implements PeerHandsInterface {
  readonly #locks: LockManager;
  readonly #handles = new Map<string, HeldLock>();
  readonly #aborts = new Map<string, AbortController>();

  constructor(locks: LockManager) {
    this.#locks = locks;
  }

  async acquire(key: string, name: string, options: PeerOptions = {}): Promise<Look> {
    const abort = new AbortController();
    this.#aborts.set(key, abort);
    const { signal } = abort;
    const lock =
      options.candidate === undefined
        ? await this.#lockFor(name, options).acquire({ ...lease(options), signal })
        : await this.#locks.election(name).campaign({ value: options.candidate, signal });
    const look = lookAt(lock);
    this.#handles.set(key, lock);
    return look;
  }

  async tryAcquire(key: string, name: string, options: PeerOptions = {}): Promise<Look | null> {
    const lock = await this.#lockFor(name, options).tryAcquire(lease(options));
    if (lock !== null) this.#handles.set(key, lock);
    return lock === null ? null : lookAt(lock);
  }

  async abort(key: string): Promise<void> {
    this.#aborts.get(key)?.abort(new PeerAbort("aborted from outside"));
  }

  async look(key: string): Promise<Look> {
    return lookAt(this.#handle(key));
  }

  async renew(key: string): Promise<void> {
    await this.#handle(key).renew();
  }

  async handOver(key: string, ttlMs: number): Promise<string> {
    return await this.#handle(key).handOver({ ttlMs });
  }

  async release(key: string): Promise<void> {
    await this.#handle(key).release();
  }

  async forget(key: string, patienceMs: number, listening = false): Promise<readonly string[]> {
    if (listening) this.#handle(key).signal.addEventListener("abort", () => {});
    this.#handles.delete(key);
    const warnings: string[] = [];
    const onWarning = (warning: Error): void => void warnings.push(`${warning.name}: ${warning.message}`);
    process.on("warning", onWarning);
    const collect = garbageCollector();
    const untilMs = systemClock.monotonicMs() + patienceMs;
    while (warnings.length === 0 && systemClock.monotonicMs() < untilMs) {
      collect();
      await sleep(systemClock, 50);
    }
    process.off("warning", onWarning);
    return warnings;
  }

  async contend(program: Contention): Promise<Contended> {
    const tokens: bigint[] = [];
    const violations: string[] = [];
    const inside = join(program.directory, "inside");
    await mkdir(inside, { recursive: true });
    for (const options of program.turns) {
      await this.#lockFor(program.name, options).request(lease(options), async (lock) => {
        assert.ok(lock !== null);
        const own = `${lock.mode}-${lock.token}-${process.pid}`;
        await writeFile(join(inside, own), "", { flag: "wx" });
        violations.push(...intruders(await readdir(inside), own, lock.mode, program.limit));
        if (lock.mode === "exclusive") {
          tokens.push(lock.token);
          await increment(join(program.directory, "counter"), own);
        }
        await nextTurn();
        if (!lock.isHeld()) violations.push(`${own} is inside but not held`);
        await unlink(join(inside, own));
      });
    }
    return { tokens, violations };
  }

  async block(key: string, ms: number): Promise<{ first: Look; afterwards: Look }> {
    const lock = this.#handle(key);
    void lock.signal.aborted; // somebody watches it
    await nextTurn();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    const first = lookAt(lock);
    await nextTurn();
    await nextTurn();
    return { first, afterwards: lookAt(lock) };
  }

  async workUntilTold(name: string, file: string): Promise<void> {
    this.#locks.closeOnSignal({ finishMs: 60_000 });
    const work = async (): Promise<void> => {
      for (;;) {
        await this.#locks.request(name, { ttlMs: 600_000 }, async () => {
          await appendFile(file, "begin\n");
          await sleep(systemClock, 20);
          await appendFile(file, "end\n");
        });
      }
    };
    for (let loop = 0; loop < 3; loop++) work().catch(() => {});
  }

  async close(): Promise<void> {
    await this.#locks.close();
  }

  #lockFor(name: string, { permits, mode }: PeerOptions): NamedLock {
    if (permits !== undefined) return this.#locks.semaphore(name, { permits });
    return mode === "shared" ? this.#locks.readWriteLock(name).read : this.#locks.mutex(name);
  }

  #handle(key: string): HeldLock {
    const lock = this.#handles.get(key);
    if (lock === undefined) throw new Error(`the peer has no handle ${key}`);
    return lock;
  }
}

function lease({ permits: _permits, mode: _mode, ...options }: PeerOptions): Omit<PeerOptions, "mode"> {
  return options;
}

export function lookAt(lock: HeldLock): Look {
  const held = lock.isHeld();
  const { reason } = lock.signal as { reason: unknown };
  return {
    token: lock.token,
    mode: lock.mode,
    held,
    remainingMs: lock.remainingMs(),
    aborted: lock.signal.aborted,
    reason: reason instanceof LockLostError ? reason.reason : undefined,
  };
}

/** The conflicting holders. Each holder checks after entering, so the later of two overlapping holders detects the overlap. */
function intruders(present: readonly string[], own: string, mode: LockMode, limit: number): string[] {
  const others = present.filter((each) => each !== own);
  if (mode === "exclusive") return others.map((each) => `${own} met ${each}`);
  const exclusive = others.filter((each) => each.startsWith("exclusive")).map((each) => `${own} met ${each}`);
  return present.length > limit ? [...exclusive, `${present.length} inside: ${present.join(", ")}`] : exclusive;
}

/** A non-atomic increment, which loses an update if two holders overlap. */
async function increment(file: string, own: string): Promise<void> {
  const before = Number(await readFile(file, "utf8").catch(() => "0"));
  await nextTurn();
  await writeFile(`${file}-${own}`, String(before + 1));
  await rename(`${file}-${own}`, file);
}

function garbageCollector(): () => void {
  if ("Bun" in globalThis) return () => (globalThis as unknown as { Bun: { gc(force: true): void } }).Bun.gc(true);
  setFlagsFromString("--expose-gc");
  return runInNewContext("gc") as () => void;
}
