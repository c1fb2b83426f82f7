/** The address of an API server and its current credentials, from files or from a `KubeConfig`. */
import type { RequestOptions } from "node:https";
import { resolve } from "node:path";
import { type AcceptedRisks, refuseUnlessAccepted, type Risk } from "../../config/accept.ts";
import { readSmallText, sizeLimit } from "../../config/small-file.ts";
import { readTls } from "../../config/tls.ts";
import { checkClientKey, readPem, toPem } from "../../config/tls-files.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { hideSecret } from "../../runtime/secrets.ts";

/** The methods that Holdfast calls on a `KubeConfig` of `@kubernetes/client-node`. */
export interface KubeConfigLike {
  getCurrentCluster(): { server: string; skipTLSVerify?: boolean; proxyUrl?: string } | null;
  getCurrentContext(): string;
  getContextObject(name: string): { namespace?: string; cluster?: string; user?: string } | null;
  getCurrentUser?(): object | null;
  applyToHTTPSOptions(options: object): Promise<void>;
}

export type Credentials = Omit<RequestOptions, "headers"> & { headers?: Record<string, string> };

export interface Cluster {
  /** An HTTPS URL without a trailing slash. It has a path behind some gateways. */
  readonly server: string;
  readonly namespace?: string;
  readonly loadCredentials: () => Promise<Credentials>;
}

const PEM_FIELDS = { ca: "certificate-authority", cert: "client-certificate", key: "client-key" };

const NO_CREDENTIALS: Risk = {
  check: "authentication",
  cause: "the kubeconfig's context has no user with credentials, so requests would be anonymous",
  remedy:
    "add a token, a client certificate or a login plugin. A KubeConfig object ignores tokenFile; " +
    "pass that file as kubernetes({ url, tokenFile }) instead",
};

/** `parameters` contains the TLS parameters of the URL. */
export function fromFiles(host: string, port: number, parameters: Map<string, string>, tokenFile?: string): Cluster {
  const server = `https://${host.includes(":") ? `[${host}]` : host}:${port}`;
  if (/[/\\?#@]/.test(host) || !URL.canParse(server)) throw new ConfigError("the API server's host or port is invalid");
  const tls = readTls(new Map(parameters), { enabledBy: "kubernetes:" });
  // Resolved now, because the working directory may change.
  const pemFiles = [...parameters].flatMap(([name, path]) =>
    /^(ca|cert|key)$/.test(name) ? { name, path: resolve(path) } : [],
  );
  const tokenPath = tokenFile && resolve(tokenFile);
  const read = (): Credentials => {
    const contents = pemFiles.map(({ name, path }) => [name, readPem(name, path, tls?.rejectUnauthorized)] as const);
    const pems = { ...tls, ...Object.fromEntries(contents) };
    checkClientKey(pems);
    if (tokenPath === undefined) return pems;
    // The path is not quoted, because it may be a misplaced token.
    const token = readWord(tokenPath, "tokenFile", "It must be the path of a file that contains only the token.");
    hideSecret(token);
    return { ...pems, headers: { Authorization: `Bearer ${token}` } };
  };
  let credentials = read();
  const loadCredentials = async (): Promise<Credentials> => {
    try {
      credentials = read();
    } catch {
      // A file can be missing or empty while it is replaced. The server decides whether the previous content is still
      // valid.
    }
    return credentials;
  };
  return { server, loadCredentials };
}

export function fromKubeConfig(config: KubeConfigLike, accepted: AcceptedRisks): Cluster {
  const cluster = typeof config.applyToHTTPSOptions === "function" ? currentCluster(config) : null;
  const url = URL.parse(cluster?.server ?? "");
  if (!cluster || url?.protocol !== "https:") {
    throw new ConfigError("kubeConfig must be a loaded KubeConfig whose current context has an https: server");
  }
  const { server, proxyUrl } = cluster;
  return {
    server: url.origin + url.pathname.replace(/\/$/, ""),
    namespace: config.getContextObject(config.getCurrentContext())?.namespace || "default",
    async loadCredentials() {
      // Otherwise this server would receive another cluster's credentials.
      if (config.getCurrentCluster()?.server !== server) {
        throw new ConfigError("kubeConfig now selects another cluster. Give Holdfast a KubeConfig of its own.");
      }
      const credentials: Credentials = { headers: {} };
      await config.applyToHTTPSOptions(credentials);
      const authorization = credentials.headers?.["Authorization"];
      hideSecret(authorization?.replace(/^Bearer /, "") ?? "");
      if (!(authorization || credentials.auth || credentials.cert)) refuseUnlessAccepted(accepted, NO_CREDENTIALS);
      for (const field of ["ca", "cert", "key"] as const) {
        const content = credentials[field];
        if (Buffer.isBuffer(content)) credentials[field] = pemOf(field, content, !cluster.skipTLSVerify);
      }
      checkClientKey(credentials);
      // Its agent opens a connection for each request, so it is used only to reach a proxy.
      if (!proxyUrl) delete credentials.agent;
      return credentials;
    },
  };
}

/** The client would silently connect without a user that it cannot find, and without the cluster's CA. */
function currentCluster(config: KubeConfigLike): ReturnType<KubeConfigLike["getCurrentCluster"]> {
  const context = config.getContextObject(config.getCurrentContext());
  const missing = (kind: "cluster" | "user"): ConfigError =>
    new ConfigError(
      `the kubeconfig has no ${kind} ${JSON.stringify(context?.[kind])}, which its context names. ` +
        `Select one that 'kubectl config get-${kind}s' lists.`,
    );
  const cluster = config.getCurrentCluster();
  if (context?.cluster && !cluster) throw missing("cluster");
  if (context?.user && config.getCurrentUser?.() === null) throw missing("user");
  return cluster;
}

/** Node ignores a damaged CA, and then reports only that it cannot verify the server. */
function pemOf(field: keyof typeof PEM_FIELDS, content: Buffer, isVerified: boolean): string | Buffer {
  const pem = toPem(content, field === "key") ?? (field === "ca" && !isVerified ? content : undefined);
  if (pem !== undefined) return pem;
  const name = PEM_FIELDS[field];
  const expected = field === "key" ? "private key" : "certificate";
  throw new ConfigError(
    `${name}-data in the kubeconfig, or the file that ${name} names, is empty or damaged: it contains no ${expected}. ` +
      "Download the kubeconfig again.",
  );
}

/** Reads a file that contains one word of printable ASCII. Errors call it `shownAs` and never quote its content. */
export function readWord(path: string, shownAs: string, advice: string): string {
  let word: string | undefined;
  try {
    word = readSmallText(path, "token")?.trim();
  } catch (error) {
    throw new ConfigError(`cannot read ${shownAs} (${(error as NodeJS.ErrnoException).code}). ${advice}`);
  }
  if (word === undefined) {
    throw new ConfigError(`${shownAs} is too large; the limit is ${sizeLimit("token")}. ${advice}`);
  }
  if (!/^[!-~]+$/.test(word)) throw new ConfigError(`${shownAs} is empty or malformed. ${advice}`);
  return word;
}
