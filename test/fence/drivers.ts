/** Transaction functions for the bare drivers, as an application writes them. */
import { createPool } from "mysql2/promise";
import { Pool } from "pg";

export function postgresPool(connectionString) {
  const pool = new Pool({ connectionString, max: 1 });
  // Without these, a terminated session is an uncaught exception.
  return pool.on("error", () => {}).on("connect", (client) => client.on("error", () => {}));
}

/** pg or mysql2, with one connection. `method` is "execute" for the prepared statements of mysql2. */
export async function driver(url, dialect, method = "query") {
  const pool = dialect === "mysql" ? createPool({ uri: url, connectionLimit: 1 }) : postgresPool(url);
  return {
    transaction: async (body) => {
      const connection = await (dialect === "mysql" ? pool.getConnection() : pool.connect());
      try {
        await connection.query("BEGIN");
        const result = await body(connection);
        await connection.query("COMMIT");
        return result;
      } catch (error) {
        await connection.query("ROLLBACK").catch(() => {});
        throw error;
      } finally {
        connection.release();
      }
    },
    query: (tx, text, values) => tx[method](text, values),
    pool,
    close: () => pool.end(),
  };
}

/** The rows in the result of any library. */
export function rowsOf(result) {
  return result.rows ?? (Array.isArray(result[0]) ? result[0] : result);
}

/** Whether `error`, or an error that a library has wrapped in it, is the server's lock timeout. */
export function isLockTimeout(error) {
  return /lock timeout|Lock wait timeout/.test(`${error.message} ${error.cause?.message}`);
}
