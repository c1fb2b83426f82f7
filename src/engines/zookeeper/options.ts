/** Validates and merges the options and the URL of the ZooKeeper engine. */
import { type AcceptedRisks, acceptedRisks, acceptOption } from "../../config/accept.ts";
import { hostText, parseConnectionString } from "../../clients/zookeeper/hosts.ts";
import type { Acl, AuthOptions, OpenSocket, SaslOptions, TlsOptions } from "../../clients/zookeeper/index.ts";
import { checkPath } from "../../clients/zookeeper/paths.ts";
import { booleanOption, factoryOption, numberOption, readOptions, stringOption } from "../../config/option-table.ts";
import { UrlParameters } from "../../config/parameters.ts";
import { readTls, TLS_OPTIONS } from "../../config/tls.ts";
import { checkClientKey } from "../../config/tls-files.ts";
import { triggerPollOption } from "../../config/trigger-poll.ts";
import { type Clock, systemClock } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { engineError } from "./errors.ts";
import { LOGIN_OPTIONS, parseZooKeeperUrl, readLogin } from "./url.ts";

export interface SessionSettings {
  readonly clock: Clock;
  readonly triggerPollMs?: number | undefined;
  readonly accepted?: AcceptedRisks | undefined;
  /** `host:port,host:port`. */
  readonly servers: string;
  readonly root: string;
  readonly fair: boolean;
  readonly acl: Acl | undefined;
  readonly sessionTimeoutMs: number;
  /** Undefined: read from the servers. */
  readonly syncLimitMs: number | undefined;
  readonly connectTimeoutMs: number;
  readonly auth: readonly AuthOptions[];
  readonly sasl?: SaslOptions | undefined;
  readonly tls: TlsOptions | undefined;
  /** For tests. Default: Node's sockets. */
  readonly openSocket?: OpenSocket | undefined;
}

const HOUR_MS = 3_600_000;

const OPTIONS = {
  url: factoryOption<string | URL>(),
  servers: factoryOption<string>(),
  root: stringOption("a path such as /holdfast, of at most 1000 characters", /^(?=.{1,1000}$)(\/|(\/[^/]+)+)$/s),
  fair: booleanOption,
  sessionTimeoutMs: numberOption(1_000, HOUR_MS),
  syncLimitMs: numberOption(0, HOUR_MS),
  connectTimeoutMs: numberOption(100, HOUR_MS),
  auth: factoryOption<readonly AuthOptions[]>(),
  sasl: factoryOption<SaslOptions>(),
  acl: factoryOption<Acl>(),
  tls: factoryOption<TlsOptions | false>(),
  triggerPollMs: triggerPollOption,
  accept: acceptOption,
  clock: factoryOption<Clock>(),
};

/** Throws `ConfigError`. */
export function resolveOptions(options: object): SessionSettings {
  const given = readOptions(OPTIONS, options);
  const url = given.url === undefined ? undefined : parseZooKeeperUrl(given.url);
  if (url !== undefined && given.servers !== undefined) throw new ConfigError("pass either servers or url, not both");
  const parameters = url?.parameters ?? new UrlParameters();
  const values = readOptions(OPTIONS, options, parameters);
  parameters.refuseUnknown([OPTIONS, LOGIN_OPTIONS, TLS_OPTIONS]);
  const login = readLogin(url, parameters);
  const tls = mergeTls(values.tls, parameters);
  if (typeof tls === "object") checkClientKey(tls);
  const { root = "/holdfast" } = values;
  const servers = url?.hosts.map(({ host, port = 2181 }) => hostText({ host, port })).join(",") ?? values.servers;
  if (typeof servers !== "string") throw new ConfigError('zookeeper() requires a url, or servers such as "host:2181"');
  try {
    checkPath(root);
    if (parseConnectionString(servers).chroot !== "")
      throw new ConfigError("servers must not contain a path. Use root.");
  } catch (error) {
    throw engineError(error);
  }
  if ((values.auth && login.auth) || (values.sasl && login.sasl)) {
    throw new ConfigError("the option auth or sasl contradicts the credentials in the URL. Remove one of them.");
  }
  return {
    clock: values.clock ?? systemClock,
    accepted: acceptedRisks(values.accept),
    triggerPollMs: values.triggerPollMs,
    servers,
    root,
    fair: values.fair ?? true,
    auth: values.auth ?? login.auth ?? [],
    sasl: values.sasl ?? login.sasl,
    acl: values.acl,
    tls,
    sessionTimeoutMs: values.sessionTimeoutMs ?? 30_000,
    syncLimitMs: values.syncLimitMs,
    connectTimeoutMs: values.connectTimeoutMs ?? 10_000,
  };
}

function mergeTls(option: TlsOptions | false | undefined, parameters: Map<string, string>): TlsOptions | undefined {
  const custom = typeof option === "object" ? option : {};
  const isVerifiedByUrl = parameters.has("tls") && !parameters.has("insecureTls");
  if (isVerifiedByUrl && custom.rejectUnauthorized === false) {
    throw new ConfigError("the option tls.rejectUnauthorized contradicts the tls in the URL. Remove one of them.");
  }
  const settings = readTls(parameters, {
    enabledBy: option ? "the option tls" : undefined,
    disabledBy: option === false ? "the option tls: false" : undefined,
    verifiedBy: custom.rejectUnauthorized === true ? "the option tls.rejectUnauthorized" : undefined,
  });
  const file = (["ca", "cert", "key"] as const).find((name) => settings?.[name] && custom[name]);
  if (file) throw new ConfigError(`the option tls.${file} contradicts the ${file} in the URL. Remove one of them.`);
  // An undefined field of the option must not discard the URL's value.
  const defined = Object.entries(custom).filter(([, value]) => value !== undefined);
  return settings && { ...settings, ...Object.fromEntries(defined) };
}
