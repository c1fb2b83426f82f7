/** The common interface of everything that the benchmark compares. */

/** Runs `work` under the lock `name`. Retries are unlimited. */
export type Lock = (name: string, work: () => unknown) => Promise<unknown>;

export interface Settings {
  /** The polling interval. Default: the library's own. */
  readonly pollMs?: number;
  /** Holdfast uses `request()` with `signal` and `waitMs`, and a peer keeps its lease renewed. */
  readonly renews?: boolean;
  /** Only for Holdfast, redis-semaphore and verrou. Default: `TTL_MS`. */
  readonly ttlMs?: number;
  /** The size of a SQL peer's pool. Default: 8. */
  readonly connections?: number;
  /** ioredis sends the commands of one turn of the event loop together. */
  readonly autoPipelining?: boolean;
}

export interface Library {
  readonly name: string;
  /** A variant runs only without contention. A reference has no lease and no token, and shows the limit of its server. */
  readonly kind: "holdfast" | "control" | "variant" | "peer" | "reference";
  /** Whether `pollMs` applies. */
  readonly polls?: boolean;
  /** The driver's settings that are tried when `processes` share many concurrent callers. The first is the most promising. */
  readonly tunings?: (processes: number) => Settings[];
  /** Runs in the client process. */
  readonly open?: (url: string, settings: Settings) => Promise<Lock>;
  /** For a library in another language: the command of a program that speaks the protocol of client-program.ts. */
  readonly command?: () => Promise<string[]>;
}

export const TTL_MS = 30_000;
export const UNLIMITED = 1_000_000;

/** Imports a package whose own types do not match the installed drivers. `T` declares the part that is used. */
export function load<T>(name: string): Promise<T> {
  return import(name) as Promise<T>;
}

/** The renewal that an application adds to a library without one. */
export async function renewing(
  renew: () => Promise<unknown>,
  work: () => unknown,
  ttlMs: number = TTL_MS,
): Promise<void> {
  const timer = setInterval(() => void renew(), ttlMs / 3);
  await work();
  clearInterval(timer);
}

/** On MySQL, verrou's polls deadlock with each other and it passes the error to its caller. */
function retryDeadlocks<T>(work: () => Promise<T>): Promise<T> {
  return work().catch((error: { code?: string }) =>
    error.code === "ER_LOCK_DEADLOCK" ? retryDeadlocks(work) : Promise.reject(error),
  );
}

export async function verrou(driver: string, options: object, settings: Settings): Promise<Lock> {
  const { pollMs, renews, ttlMs = TTL_MS } = settings;
  interface Factory {
    createLock(
      name: string,
      ttl: number,
    ): { acquire(options: object): Promise<boolean>; extend(): Promise<void>; release(): Promise<void> };
  }
  const { Verrou } = await load<{ Verrou: new (config: object) => Factory }>("@verrou/core");
  const stores = await load<Record<string, (options: object) => object>>(`@verrou/core/drivers/${driver}`);
  const locks = new Verrou({ default: "main", stores: { main: { driver: stores[`${driver}Store`]?.(options) } } });
  // verrou ignores retry settings on the store; only acquire() takes them. Its default timeout is 30 s.
  const retry = { retry: { timeout: UNLIMITED, ...(pollMs !== undefined && { delay: pollMs }) } };
  const attempt = driver === "redis" ? <T>(call: () => Promise<T>) => call() : retryDeadlocks;
  return async (name, work) => {
    const lock = locks.createLock(name, ttlMs);
    if (!(await attempt(() => lock.acquire(retry)))) throw new Error("verrou gave up");
    await (renews ? renewing(() => lock.extend(), work, ttlMs) : work());
    await attempt(() => lock.release());
  };
}
