/** The common interface of everything that the benchmark compares. */
export type Lock = (name: string) => Promise<() => Promise<unknown>>;

export interface Library {
  readonly name: string;
  /** A baseline is the fewest commands that resemble a lock; it cannot wait. A reference has no lease and no token. */
  readonly kind: "holdfast" | "variant" | "peer" | "baseline" | "reference";
  /** Whether waiters poll at an interval that `pollMs` sets. */
  readonly polls?: boolean;
  /** Runs in the client process. Without `pollMs` the default interval applies. Retries are always unlimited. */
  readonly open?: (url: string, pollMs: number | undefined) => Promise<Lock>;
  /** For a library in another language: the command of a program that speaks the protocol of client-program.ts. */
  readonly command?: () => Promise<string[]>;
}

export const TTL_MS = 30_000;
export const UNLIMITED = 1_000_000;

/** Imports a package whose own types do not match the installed drivers. `T` declares the part that is used. */
export function load<T>(name: string): Promise<T> {
  return import(name) as Promise<T>;
}

/** On MySQL, verrou's polls deadlock with each other and it passes the error to its caller. */
function retryDeadlocks<T>(work: () => Promise<T>): Promise<T> {
  return work().catch((error: { code?: string }) =>
    error.code === "ER_LOCK_DEADLOCK" ? retryDeadlocks(work) : Promise.reject(error),
  );
}

export async function verrou(driver: string, options: object, delay: number | undefined): Promise<Lock> {
  interface Factory {
    createLock(name: string, ttl: number): { acquire(options: object): Promise<boolean>; release(): Promise<void> };
  }
  const { Verrou } = await load<{ Verrou: new (config: object) => Factory }>("@verrou/core");
  const stores = await load<Record<string, (options: object) => object>>(`@verrou/core/drivers/${driver}`);
  const locks = new Verrou({ default: "main", stores: { main: { driver: stores[`${driver}Store`]?.(options) } } });
  return async (name) => {
    const lock = locks.createLock(name, TTL_MS);
    // verrou ignores retry settings on the store; only acquire() takes them.
    const options = { retry: delay === undefined ? {} : { delay } };
    if (!(await retryDeadlocks(() => lock.acquire(options)))) throw new Error("verrou gave up");
    return () => retryDeadlocks(() => lock.release());
  };
}
