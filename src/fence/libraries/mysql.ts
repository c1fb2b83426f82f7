/** The packages mysql and mariadb, whose connections have the same API. They are watched, but have no guard or adapter. */
import { EventEmitter } from "node:events";
import type { Library } from "../transaction/library.ts";
import { callOutside, Lane } from "../transaction/mysql/lane.ts";
import { textOf } from "../transaction/scope/ending.ts";
import { intercept, type Method } from "../transaction/scope/intercept.ts";

type Connection = Record<"query", Method>;

export const mysql: Library = {
  isServerConnection: isConnection,
  asMysqlConnection: (target) => (isConnection(target) ? { target, createLane: () => laneOf(target) } : undefined),
};

function isConnection(connection: object): connection is Connection {
  return "threadId" in connection && "query" in connection;
}

/** These drivers take a callback, or return a promise if they have `queryStream`. A stream passes unwatched. */
function laneOf(connection: Connection): Lane {
  const query = connection.query.bind(connection);
  const lane = new Lane(
    (sql) =>
      new Promise((resolve, reject) => {
        const result = query(sql, [], (error: unknown, rows: unknown) => (error ? reject(error) : resolve(rows)));
        if (result instanceof Promise) result.then(resolve, reject);
      }),
  );
  for (const method of ["query", "execute"].filter((each) => each in connection)) {
    intercept(connection, method, (proceed, parameters) => {
      const sql = textOf(parameters[0]);
      const callback = parameters.at(-1);
      if (lane.isBypassed) return proceed();
      if (typeof callback !== "function")
        return "queryStream" in connection ? lane.enqueue(sql, async () => await proceed()) : proceed();
      const send = (): Promise<unknown[]> =>
        new Promise((resolve, reject) => {
          parameters[parameters.length - 1] = (error: unknown, ...results: unknown[]) =>
            error ? reject(error) : resolve(results);
          proceed();
        });
      const report = (...outcome: unknown[]): void => callOutside(() => callback(...outcome));
      lane.enqueue(sql, send).then((results) => report(null, ...results), report);
      return new EventEmitter();
    });
  }
  return lane;
}
