/** What a postgres: URL says. */
import { readFileSync } from "node:fs";
import type { ConnectionOptions } from "node:tls";
import { ConfigError } from "../../runtime/errors.ts";
import type { PgSettings } from "./pg.ts";

export interface UrlOptions {
  readonly settings: PgSettings;
  readonly migrate: boolean | undefined;
  readonly schema: string | undefined;
}

/** Read by `pg` itself. */
const FOR_PG = new Set(["host", "sslmode", "sslrootcert", "sslcert", "sslkey", "application_name", "options"]);
/** Put into URLs for other libraries, which often share one `DATABASE_URL` with us: of no meaning here. */
const FOR_OTHERS = new Set([
  "schema",
  "connection_limit",
  "pool_timeout",
  "pgbouncer",
  "connect_timeout",
  "socket_timeout",
]);

/**
 * `postgres://user:password@host:5432/database` (also `postgresql://`), with `?tls=true` (verified), `ca=FILE`, `insecureTls=true`,
 * `holdfastSchema=NAME`, `migrate=false`, and those that `pg` knows. Errors never repeat the URL: it may hold a password.
 */
export function urlOptions(url: string): UrlOptions {
  const parsed = URL.parse(url);
  if (parsed === null) {
    throw new ConfigError("this postgres: URL cannot be read; use postgres://user:password@host:5432/database");
  }
  const query = parsed.searchParams;
  const take = (name: string): string | undefined => {
    const value = query.get(name) ?? undefined;
    query.delete(name);
    return value;
  };
  const ssl = tlsOf(flag("tls", take("tls")), take("ca"), flag("insecureTls", take("insecureTls")));
  const migrate = flag("migrate", take("migrate"));
  const schema = take("holdfastSchema");
  for (const name of FOR_OTHERS) query.delete(name);
  for (const name of query.keys()) {
    if (!FOR_PG.has(name)) throw new ConfigError(`postgres: URLs have no option ${name}`);
  }
  return { settings: { connectionString: parsed.href, ...(ssl && { ssl }) }, migrate, schema };
}

function flag(name: string, value: string | undefined): boolean | undefined {
  if (value === undefined || value === "true" || value === "false")
    return value === undefined ? undefined : value === "true";
  throw new ConfigError(`${name} in a postgres: URL is true or false`);
}

function tlsOf(
  tls: boolean | undefined,
  ca: string | undefined,
  insecure: boolean | undefined,
): ConnectionOptions | undefined {
  if (tls !== true) {
    if (ca !== undefined || insecure === true) throw new ConfigError("ca and insecureTls need tls=true beside them");
    return undefined;
  }
  if (insecure === true) {
    const code = "HOLDFAST_INSECURE_TLS";
    process.emitWarning("insecureTls=true: the certificate of the PostgreSQL server is not verified", { code });
    return { rejectUnauthorized: false };
  }
  return ca === undefined ? {} : { ca: readAuthority(ca) };
}

function readAuthority(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    throw new ConfigError(`the file of ca= in the postgres: URL cannot be read: ${file}`, { cause: error });
  }
}
