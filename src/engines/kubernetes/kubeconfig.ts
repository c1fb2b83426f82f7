/** Loads a kubeconfig file with `@kubernetes/client-node`, which is an optional peer dependency. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { delimiter, dirname, join, resolve } from "node:path";
import { readSmallText, sizeLimit } from "../../config/small-file.ts";
import { importFailure, loadDriver } from "../../runtime/driver.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { type KubeConfigLike, readWord } from "./credentials.ts";

interface Entries {
  readonly clusters: readonly object[];
  readonly users: readonly object[];
  readonly contexts: readonly object[];
  readonly currentContext: string | undefined;
}

interface KubeConfig extends KubeConfigLike, Entries {
  getUser(name: string): object | null;
  loadFromOptions(entries: Entries): void;
  loadFromString(text: string): void;
  makePathsAbsolute(directory: string): void;
  setCurrentContext(name: string): void;
}

interface Client {
  KubeConfig: new () => KubeConfig;
  loadYaml(text: string): { users?: readonly { name: string; user?: { tokenFile?: string } }[] };
  /** As kubectl finds it, which on Windows can differ from Node's. */
  findHomeDir(): string | null;
}

/** As in "contexts[0].context.cluster is missing". */
const MISSING_FIELD = /^\w+\[\d+\][\w.]+ is missing$/;

/** Without `file`, reads KUBECONFIG or ~/.kube/config. Without `context`, keeps the current one. */
export async function loadKubeConfig(file: string | undefined, context: string | undefined): Promise<KubeConfigLike> {
  const client = await loadDriver<Client>({
    name: "@kubernetes/client-node",
    minVersion: "1.0.0",
    load: async () => {
      try {
        // @ts-expect-error The package is large, so only the tests that need it install it.
        return await import("@kubernetes/client-node");
      } catch (error) {
        return importFailure(error);
      }
    },
    isSupported: (module) => "applyToHTTPSOptions" in module.KubeConfig.prototype,
  });
  const config = loadFiles(client, file === undefined ? defaultPaths(client) : [file]);
  if (context !== undefined) config.setCurrentContext(context);
  if (!config.getContextObject(config.getCurrentContext())) {
    const missing = context === undefined ? "current context" : `context ${JSON.stringify(context)}`;
    throw new ConfigError(`the kubeconfig has no ${missing}. Select one that 'kubectl config get-contexts' lists.`);
  }
  return config;
}

function defaultPaths(client: Client): string[] {
  const listed = (process.env["KUBECONFIG"] ?? "").split(delimiter).filter((path) => path !== "");
  if (listed.length === 0) return [join(client.findHomeDir() ?? homedir(), ".kube", "config")];
  // Like kubectl, this skips a missing file.
  const existing = listed.filter((path) => existsSync(path));
  if (existing.length > 0) return existing;
  throw new ConfigError("none of the files that KUBECONFIG lists exists. Correct it, or pass --kubeconfig.");
}

function loadFiles(client: Client, paths: readonly string[]): KubeConfig {
  try {
    const configs = paths.map((path) => loadFile(client, resolve(path)));
    // As in kubectl, the first entry with a name applies. The client's `mergeConfig` refuses a repeated name.
    const merged = new client.KubeConfig();
    merged.loadFromOptions({
      clusters: configs.flatMap(({ clusters }) => clusters),
      users: configs.flatMap(({ users }) => users),
      contexts: configs.flatMap(({ contexts }) => contexts),
      currentContext: configs.find(({ currentContext }) => currentContext)?.currentContext,
    });
    return merged;
  } catch (error) {
    if (error instanceof ConfigError) throw error;
    // A YAML error quotes lines of the file, which contains credentials.
    const { code, message } = error as NodeJS.ErrnoException;
    const reason = code ?? MISSING_FIELD.exec(message)?.[0] ?? "invalid content";
    throw new ConfigError(`cannot load the kubeconfig (${reason}). Check it with 'kubectl config view'.`);
  }
}

/** The client's own `loadFromFile` and `loadFromDefault` read only UTF-8, and have no size limit. */
function loadFile(client: Client, path: string): KubeConfig {
  const text = readSmallText(path, "kubeconfig");
  if (text === undefined) {
    const requirement = `a kubeconfig must be at most ${sizeLimit("kubeconfig")}`;
    throw new ConfigError(`${requirement}; ${JSON.stringify(path)} is larger. Check the path.`);
  }
  const config = new client.KubeConfig();
  // kubectl accepts an empty file.
  if (text.trim() === "") return config;
  config.loadFromString(text);
  config.makePathsAbsolute(dirname(path));
  // The client drops `tokenFile`, which kubectl reads.
  for (const { name, user } of (text.includes("tokenFile") && client.loadYaml(text).users) || []) {
    if (!user?.tokenFile) continue;
    Object.defineProperty(config.getUser(name), "token", { get: tokenReader(resolve(dirname(path), user.tokenFile)) });
  }
  return config;
}

/** The file is read for each use, because the token may be rotated. */
function tokenReader(path: string): () => string {
  let token: string | undefined;
  return () => {
    try {
      token = readWord(
        path,
        "the kubeconfig's tokenFile",
        "It must be the path of a file that contains only the token.",
      );
    } catch (error) {
      // A file can be missing or empty while it is replaced.
      if (token === undefined) throw error;
    }
    return token;
  };
}
