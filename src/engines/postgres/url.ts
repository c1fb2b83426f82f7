/**
 * Converts a URL to options for `pg`. TLS is resolved here, because pg lets any ssl parameter discard its `ssl` option.
 */
import type { ConnectionOptions } from "node:tls";
import { currentLogin } from "../../config/rotated-login.ts";
import {
  booleanOption,
  type OptionTable,
  type OptionValues,
  readOptions,
  stringOption,
} from "../../config/option-table.ts";
import { contradiction, isPrivateCa, readTls, TLS_OPTIONS } from "../../config/tls.ts";
import { checkClientKey, readPem, readTlsFile } from "../../config/tls-files.ts";
import { decode, parseUrl, type ServerUrl, urlText } from "../../config/url.ts";
import { ConfigError } from "../../runtime/errors.ts";

/** The TLS parameters of pg, libpq and Prisma. */
const SSL_OPTIONS = {
  ssl: stringOption(),
  sslmode: stringOption(),
  sslrootcert: stringOption(),
  sslcert: stringOption(),
  sslkey: stringOption(),
  sslpassword: stringOption(),
  sslidentity: stringOption(),
  sslaccept: stringOption("strict or accept_invalid_certs", /^(strict|accept_invalid_certs)$/),
  uselibpqcompat: booleanOption,
};

type SslParameters = OptionValues<typeof SSL_OPTIONS>;

interface Mode {
  /**
   * "on" verifies the certificate and the host name unless another parameter disables that. "verified" forbids it to.
   */
  readonly tls: "off" | "unverified" | "on" | "verified";
  /**
   * With `uselibpqcompat`, a private CA's certificate is verified without the host name. "on" otherwise verifies nothing.
   */
  readonly isWeakerInLibpq?: boolean;
}

const MODE_PARAMETERS = ["sslmode", "ssl", "sslaccept"] as const;

/** The values of `MODE_PARAMETERS`. Any other value means "on". */
const MODES: ReadonlyMap<string, Mode> = new Map<string, Mode>([
  ["disable", { tls: "off" }],
  ["false", { tls: "off" }],
  ["0", { tls: "off" }],
  ["no-verify", { tls: "unverified" }],
  ["accept_invalid_certs", { tls: "unverified" }],
  ["prefer", { tls: "on", isWeakerInLibpq: true }],
  ["require", { tls: "on", isWeakerInLibpq: true }],
  ["verify-ca", { tls: "verified", isWeakerInLibpq: true }],
  ["verify-full", { tls: "verified" }],
  ["strict", { tls: "verified" }],
]);

/** Passed to pg. */
const PASSED = "host port user password options application_name fallback_application_name keepAlive".split(" ");

/**
 * The other parameters of pg, then those of libpq, Prisma, postgres.js, other clients and providers. Most are meant for
 * the application's queries, and PgBouncer rejects the timeouts as startup parameters. Holdfast names its schema in
 * every statement, so `schema` and `search_path` have nothing to select.
 */
const HARMLESS =
  `allowExitOnIdle binary channel_binding client_encoding connectionTimeoutMillis idle_in_transaction_session_timeout
  idleTimeoutMillis keepAliveInitialDelayMillis lock_timeout maxLifetimeSeconds maxUses min poolSize
  query_timeout replication sslnegotiation statement_timeout

  connect_timeout gssencmode keepalives keepalives_count keepalives_idle keepalives_interval load_balance_hosts
  sslcompression sslsni target_session_attrs tcp_user_timeout

  connection_limit max_connection_lifetime max_idle_connection_lifetime pgbouncer pool_timeout schema
  single_use_connections socket_timeout statement_cache_size

  fetch_types idle_timeout keep_alive max max_lifetime max_pipeline prepare search_path

  ApplicationName charset currentSchema encoding pool pool_max_conns pool_min_conns pool_mode pool_size
  prepared_statements prepareThreshold reconnect serverVersion supa timezone TimeZone workaround`.split(/\s+/);

/** Other clients read the database from these. pg reads only the path. */
const DATABASE_PARAMETERS = ["dbname", "database", "db"];

export function parsePostgresUrl(url: string | URL): ServerUrl {
  // A bare `postgres:` takes everything from the PG* environment variables.
  const text = urlText(url).replace(/^(postgres(?:ql)?:)(?=$|\?|\/(?!\/))/i, "$1//");
  return parseUrl(text, "postgres://user:password@host:5432/database");
}

/** `table`: the engine's options, which have already been removed from the URL. Throws `ConfigError`. */
export function pgOptions({ username, password, hosts, path, parameters }: ServerUrl, table: OptionTable): object {
  if (hosts.length > 1) {
    throw new ConfigError(
      "the URL must have one host, because pg supports only one. Use the primary's address, or postgres.js.",
    );
  }
  const ssl = resolveTls(parameters);
  parameters.refuseUnknown([table, TLS_OPTIONS, SSL_OPTIONS], [...PASSED, ...HARMLESS, ...DATABASE_PARAMETERS]);
  parameters.requireAgreement(DATABASE_PARAMETERS, decode(path.slice(1)), "the database in the path (/DATABASE)");
  if (parameters.get("gssencmode") === "require") {
    throw new ConfigError("pg does not support gssencmode=require. For verified TLS, use tls=true instead.");
  }
  // As parameters, IPv6 addresses and unusual passwords are read correctly by every version of pg.
  const query = new URLSearchParams([...parameters].filter(([name]) => PASSED.includes(name)));
  for (const [name, value] of Object.entries({ ...hosts[0], user: username, password })) {
    if (value !== undefined && !query.get(name)) query.set(name, String(value));
  }
  const port = Number(query.get("port") || 5432);
  if (!Number.isInteger(port) || port < 1 || port > 65_535) throw new ConfigError("port must be between 1 and 65535");
  const login = { username: query.get("user") ?? undefined, password: query.get("password") ?? undefined };
  return {
    /** Read for each new connection. */
    get connectionString(): string {
      const { username: user, password: secret } = currentLogin(login);
      if (user !== undefined) query.set("user", user);
      if (secret !== undefined) query.set("password", secret);
      return `postgres://${encodedPath(path) || "/"}?${query.toString()}`;
    },
    // Without `host`, older versions of pg verify an IP address against the name "localhost".
    ssl: ssl && { ...ssl, ...(query.get("host") && { host: query.get("host") }) },
    sslnegotiation: parameters.get("sslnegotiation"),
    enableChannelBinding: Boolean(ssl) && /^(require|prefer)$/.test(parameters.get("channel_binding") ?? ""),
  };
}

/** pg encodes the whole URL a second time if it contains a space or a stray percent sign, and does not decode %40. */
function encodedPath(path: string): string {
  try {
    decodeURI(path);
    return path.replaceAll(" ", "%20").replaceAll("%40", "@");
  } catch {
    return encodeURI(path.toWellFormed());
  }
}

/** False turns TLS off. Undefined leaves the choice to PGSSLMODE. */
function resolveTls(parameters: Map<string, string>): ConnectionOptions | false | undefined {
  const given = readOptions(SSL_OPTIONS, {}, parameters);
  const disabledBy = settingFor("off", given);
  // pg lets a server decline channel binding, so only the certificate can rule out a man in the middle.
  const bindingBy = parameters.get("channel_binding") === "require" ? "channel_binding=require" : undefined;
  const verifiedBy = settingFor("verified", given) ?? bindingBy;
  const enabledBy = enablingSetting(given, parameters);
  const strictBy = parameters.has("tls") ? "tls=true" : parameters.has("ca") ? "ca" : undefined;
  const own = readTls(parameters, { enabledBy, disabledBy, verifiedBy });
  if (own === undefined) return disabledBy === undefined ? undefined : false;

  const tls = withCertificates(own, given);
  if (!own.rejectUnauthorized) return tls;
  const requiredBy = strictBy ?? verifiedBy;
  // Without a request for verification, NODE_TLS_REJECT_UNAUTHORIZED decides, as it does in pg.
  if (requiredBy === undefined) delete tls.rejectUnauthorized;

  const unverifiedBy = settingFor("unverified", given);
  if (unverifiedBy !== undefined) {
    if (requiredBy !== undefined) throw contradiction(unverifiedBy, requiredBy);
    return { ...tls, rejectUnauthorized: false };
  }
  const followsLibpq = given.uselibpqcompat && strictBy === undefined && given.sslrootcert !== "system";
  if (!followsLibpq || !modeOf(given.sslmode)?.isWeakerInLibpq) return tls;
  if (isPrivateCa(tls.ca)) return { ...tls, checkServerIdentity: () => undefined };
  return (requiredBy ?? tls.ca) === undefined ? { ...tls, rejectUnauthorized: false } : tls;
}

/** Other clients write `verify-full` as `VERIFY_FULL`. */
function modeOf(value = ""): Mode | undefined {
  return MODES.get(value.replace(/^verify.*/i, (mode) => mode.toLowerCase().replace("_", "-")));
}

/** The first parameter whose mode is `tls`, with its value. */
function settingFor(tls: Mode["tls"], given: SslParameters): string | undefined {
  const name = MODE_PARAMETERS.find((each) => modeOf(given[each])?.tls === tls);
  return name && `${name}=${given[name]}`;
}

/** Names the parameter that turns TLS on, for error messages. */
function enablingSetting(given: SslParameters, parameters: ReadonlyMap<string, string>): string | undefined {
  for (const name of MODE_PARAMETERS) {
    const value = given[name];
    // In JDBC, `ssl` needs no value.
    if (name === "ssl" && value === "") return name;
    if (!value || modeOf(value)?.tls === "off") continue;
    // Another value may be JSON that contains a private key.
    return value === "true" || value === "require" ? `${name}=${value}` : name;
  }
  if (parameters.get("sslnegotiation") === "direct") return "sslnegotiation=direct";
  const hasCertificate = given.sslrootcert || given.sslcert || given.sslkey || given.sslidentity;
  return hasCertificate && settingFor("off", given) === undefined ? "a certificate" : undefined;
}

function withCertificates(own: ConnectionOptions, given: SslParameters): ConnectionOptions {
  const { sslrootcert, sslcert, sslkey, sslidentity, sslpassword } = given;
  const tls: ConnectionOptions = { ...own };
  // A PKCS #12 identity can supply the CA certificate itself.
  const needsCa = own.rejectUnauthorized && settingFor("unverified", given) === undefined && !sslidentity;
  const addFile = (option: "ca" | "cert" | "key", name: string, file: string | undefined): void => {
    if (!file) return;
    const pem = readPem(name, file, needsCa);
    if ((tls[option] ?? pem) !== pem) throw contradiction(name, option);
    tls[option] = pem;
  };
  if (sslrootcert !== "system") addFile("ca", "sslrootcert", sslrootcert);
  // Prisma uses sslcert for the CA certificate.
  addFile(sslkey || tls.ca ? "cert" : "ca", "sslcert", sslcert);
  addFile("key", "sslkey", sslkey);
  if (sslidentity) tls.pfx = readTlsFile("sslidentity", sslidentity);
  if (sslpassword) tls.passphrase = sslpassword;
  checkClientKey(tls);
  return tls;
}
