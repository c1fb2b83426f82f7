/** Drizzle 0.45 does not release the connection that it takes from a pool of pg or mysql2 if its BEGIN fails. */
import type { Transaction } from "../../transaction/library.ts";
import { hasMethods, intercept } from "../../transaction/scope/intercept.ts";
import { isPgPool } from "../pg/objects.ts";

interface PgClient {
  /** pg replaces it at each checkout, and it throws if that checkout has already ended. */
  readonly release: (destroy: boolean) => void;
}

interface MysqlConnection {
  destroy(): void;
}

type MysqlCallback = (error: unknown, connection?: MysqlConnection) => void;

/** Removes a connection from its pool, unless it has been released. */
type Destroy = () => void;
type OnCheckout = (destroy: Destroy) => void;

/** Reports the connections that are requested until the returned function is called. */
type WatchCheckouts = (onCheckout: OnCheckout) => () => void;

/** Wraps `begin` so that it removes such a connection from `pool`. Returns it unchanged for any other kind of pool. */
export function releasingOnFailedBegin<Tx>(pool: object, begin: Transaction<Tx>): Transaction<Tx> {
  const watchCheckouts = watcherOf(pool);
  if (watchCheckouts === undefined) return begin;
  return async (body) => {
    const begun = Promise.withResolvers<void>();
    const { checkedOut, ended } = startWatched(watchCheckouts, () =>
      begin((tx) => {
        begun.resolve();
        return body(tx);
      }),
    );
    // The transaction takes a connection, sends BEGIN and runs its body. It can end at each of these steps.
    const destroy = await Promise.race([checkedOut, ended.then(() => undefined)]);
    try {
      await Promise.race([begun.promise, ended]);
    } catch (error) {
      destroy?.();
      throw error;
    }
    return await ended;
  };
}

/** `checkedOut` never settles if the transaction gets no connection. */
function startWatched(
  watchCheckouts: WatchCheckouts,
  start: () => PromiseLike<unknown>,
): { checkedOut: Promise<Destroy>; ended: Promise<unknown> } {
  const checkout = Promise.withResolvers<Destroy>();
  const stopWatching = watchCheckouts(checkout.resolve);
  try {
    return { checkedOut: checkout.promise, ended: Promise.resolve(start()) };
  } finally {
    // Drizzle requests its connection synchronously. A later request belongs to another caller.
    stopWatching();
  }
}

function watcherOf(pool: object): WatchCheckouts | undefined {
  if (isPgPool(pool)) return (onCheckout) => watchPg(pool, onCheckout);
  // A pool of mysql2/promise wraps one with callbacks.
  const core = (pool as { pool?: object }).pool ?? pool;
  if (!hasMethods(core, ["getConnection", "releaseConnection", "promise"])) return undefined;
  return (onCheckout) => watchMysql(core, onCheckout);
}

function watchPg(pool: object, onCheckout: OnCheckout): () => void {
  return intercept(pool, "connect", (proceed) => {
    // The result is undefined for a call with a callback, which `pool.query` makes.
    const connecting = proceed() as Promise<PgClient> | undefined;
    return connecting?.then((client) => {
      onCheckout(pgDestroyer(client));
      return client;
    });
  });
}

function pgDestroyer({ release }: PgClient): Destroy {
  return () => {
    try {
      release(true);
    } catch {
      // This version of Drizzle has released the client itself.
    }
  };
}

function watchMysql(pool: object, onCheckout: OnCheckout): () => void {
  return intercept(pool, "getConnection", (proceed, parameters) => {
    const callback = parameters[0] as MysqlCallback;
    parameters[0] = (error: unknown, connection?: MysqlConnection): void => {
      if (connection !== undefined) onCheckout(mysqlDestroyer(connection));
      callback(error, connection);
    };
    return proceed();
  });
}

/** After a release, the connection may belong to another caller. */
function mysqlDestroyer(connection: MysqlConnection): Destroy {
  let isReleased = false;
  const stopWatching = intercept(connection, "release", (proceed) => {
    isReleased = true;
    stopWatching();
    return proceed();
  });
  return () => {
    if (!isReleased) connection.destroy();
  };
}
