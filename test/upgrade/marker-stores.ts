/** Reads and replaces the recovery marker of each store that has one. */
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";

const REDIS_KEY = "holdfast:recovery-marker";
const IS_MARKER = "request_id LIKE 'server %'";

function sqlStore(start, losses: string) {
  return {
    start,
    read: async (server) =>
      String((await server.query(`SELECT request_id FROM ${losses} WHERE ${IS_MARKER}`))[0].request_id),
    write: (server, marker: string) => server.query(`UPDATE ${losses} SET request_id = '${marker}' WHERE ${IS_MARKER}`),
  };
}

export const MARKER_STORES = {
  redis: {
    start: startRedis,
    read: (server) => server.command("GET", REDIS_KEY),
    write: (server, marker: string) => server.command("SET", REDIS_KEY, marker),
  },
  postgres: sqlStore(startPostgres, "holdfast.losses"),
  mysql: sqlStore(startMariadb, "holdfast_losses"),
};

/** In every store, the second field identifies the server. */
export function identityOf(marker: string): string {
  return marker.split(" ")[1];
}

export function ofAnotherServer(marker: string): string {
  return marker.replace(identityOf(marker), (identity) => "0".repeat(identity.length));
}
