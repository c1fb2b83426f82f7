/** URLs of the zookeeper engine. */
import { readFileSync } from "node:fs";
import { ConfigError } from "../../runtime/errors.ts";
import type { TlsOptions } from "../../clients/zookeeper/index.ts";
import type { ZooKeeperOptions } from "./index.ts";

const URL_PARTS = /^zookeeper:\/\/(?:([^/?#@]*)@)?([^/?#@]+)(\/[^?#]*)?(?:\?([^#]*))?$/i;

/**
 * `zookeeper://user:password@host:2181,host:2181/root?fair=false&sessionTimeoutMs=30000&syncLimitMs=12000&tls=true`: everything but the
 * hosts is optional. User and password are shown with scheme "digest". With `tls=true`, `ca=FILE` is the authority to trust, and
 * `insecureTls=true` accepts any certificate, with a warning. Errors never repeat the URL: it may hold a password.
 */
export function urlOptions(url: string): ZooKeeperOptions {
  const [, credentials, servers, path = "", query = ""] = URL_PARTS.exec(url) ?? [];
  if (servers === undefined) throw new ConfigError("a ZooKeeper URL is zookeeper://host:2181,host:2181/root");
  const options: ZooKeeperOptions = { servers: decode(servers) };
  if (path !== "" && path !== "/") options.root = decode(path).replace(/\/$/, "");
  if (credentials !== undefined) {
    const colon = credentials.indexOf(":");
    if (colon < 1) throw new ConfigError("credentials in a ZooKeeper URL are user:password");
    const secret = `${decode(credentials.slice(0, colon))}:${decode(credentials.slice(colon + 1))}`;
    options.auth = [{ scheme: "digest", secret }];
  }
  const parameters = new Map(new URLSearchParams(query));
  options.tls = tlsOptions(parameters);
  for (const [name, value] of parameters) {
    const read = PARAMETERS[name];
    if (read === undefined) throw new ConfigError(`a ZooKeeper URL has no parameter ${JSON.stringify(name)}`);
    read(options, name, value);
  }
  return options;
}

const PARAMETERS: Record<string, (options: ZooKeeperOptions, name: string, value: string) => void> = {
  fair: (options, name, value) => void (options.fair = flag(name, value)),
  sessionTimeoutMs: (options, name, value) => void (options.sessionTimeoutMs = number(name, value)),
  syncLimitMs: (options, name, value) => void (options.syncLimitMs = number(name, value)),
  connectWithinMs: (options, name, value) => void (options.connectWithinMs = number(name, value)),
};

/** Takes the parameters for TLS out of `parameters`. */
function tlsOptions(parameters: Map<string, string>): TlsOptions | undefined {
  const take = (name: string): string | undefined => {
    const value = parameters.get(name);
    parameters.delete(name);
    return value;
  };
  const [tls, ca, insecure] = [take("tls"), take("ca"), take("insecureTls")];
  if (!flag("tls", tls ?? "false")) {
    if (ca === undefined && insecure === undefined) return undefined;
    throw new ConfigError("ca and insecureTls in a ZooKeeper URL need tls=true");
  }
  const accepts = flag("insecureTls", insecure ?? "false");
  if (accepts) {
    const code = "HOLDFAST_INSECURE_TLS";
    process.emitWarning("insecureTls=true: the certificate of the ZooKeeper server is not verified", { code });
  }
  return { rejectUnauthorized: !accepts, ...(ca !== undefined && { ca: readAuthority(ca) }) };
}

function readAuthority(file: string): Buffer {
  try {
    return readFileSync(file);
  } catch (error) {
    throw new ConfigError(`the file named by ca= in the ZooKeeper URL cannot be read: ${file}`, { cause: error });
  }
}

function flag(name: string, value: string): boolean {
  if (value === "true" || value === "1" || value === "") return true;
  if (value === "false" || value === "0") return false;
  throw new ConfigError(`${name} in a ZooKeeper URL must be true or false`);
}

function number(name: string, value: string): number {
  if (/^\d+$/.test(value)) return Number(value);
  throw new ConfigError(`${name} in a ZooKeeper URL must be a number of milliseconds`);
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw new ConfigError("a part of the ZooKeeper URL is not well percent-encoded");
  }
}
