/** Drizzle 0.45 does not release the connection that it takes from a pool of pg or mysql2 if its BEGIN fails. */
import type { Transaction } from "../../transaction/guarded-transaction.ts";
import { hasMethods, intercept } from "../../transaction/scope/intercept.ts";

interface PgClient {
  /** pg replaces it at each checkout, and it throws if that checkout has already ended. */
  readonly release: (destroy: boolean) => void;
}

interface MysqlConnection {
  destroy(): void;
}

type MysqlCallback = (error: unknown, connection?: MysqlConnection) => void;

/** `destroy` removes the connection from its pool, unless it has been released. */
type OnCheckout = (destroy: () => void) => void;

/** Reports the connections that are requested until the returned function is called. */
type WatchCheckouts = (onCheckout: OnCheckout) => () => void;

/** Wraps `begin` so that it removes such a connection from `pool`. Returns it unchanged for any other kind of pool. */
export function releasingOnFailedBegin<Tx>(pool: object, begin: Transaction<Tx>): Transaction<Tx> {
  const watchCheckouts = watcherOf(pool);
  if (watchCheckouts === undefined) return begin;
  return async (body) => {
    let destroy: (() => void) | undefined;
    let hasBegun = false;
    const stopWatching = watchCheckouts((destroyConnection) => (destroy = destroyConnection));
    try {
      let transaction: PromiseLike<unknown>;
      try {
        transaction = begin((tx) => {
          hasBegun = true;
          return body(tx);
        });
      } finally {
        // Drizzle requests its connection synchronously. A later request belongs to another caller.
        stopWatching();
      }
      return await transaction;
    } catch (error) {
      if (!hasBegun) destroy?.();
      throw error;
    }
  };
}

function watcherOf(pool: object): WatchCheckouts | undefined {
  if ("totalCount" in pool) return (onCheckout) => watchPg(pool, onCheckout);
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

function pgDestroyer({ release }: PgClient): () => void {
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
function mysqlDestroyer(connection: MysqlConnection): () => void {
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
