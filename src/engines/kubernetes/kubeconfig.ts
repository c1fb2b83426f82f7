/** Loads a kubeconfig file with `@kubernetes/client-node`, which is an optional peer dependency. */
import { existsSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { delimiter, dirname, join, resolve } from "node:path";
import { readSmallText } from "../../config/small-file.ts";
import { importFailure, loadDriver } from "../../runtime/driver.ts";
import { ConfigError } from "../../runtime/errors.ts";
import type { KubeConfigLike } from "./credentials.ts";

/** Enough for a few thousand clusters with embedded certificates. */
const MAX_FILE_BYTES = 16 * 2 ** 20;

interface KubeConfig extends KubeConfigLike {
  loadFromString(text: string): void;
  makePathsAbsolute(directory: string): void;
  loadFromDefault(): void;
  setCurrentContext(name: string): void;
}

/** Without `file`, reads KUBECONFIG or ~/.kube/config. Without `context`, keeps the current one. */
export async function loadKubeConfig(file: string | undefined, context: string | undefined): Promise<KubeConfigLike> {
  const client = await loadDriver<{ KubeConfig: new () => KubeConfig }>({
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
  const config = new client.KubeConfig();
  try {
    if (file === undefined) loadDefaultFiles(config);
    else loadFile(config, resolve(file));
  } catch (error) {
    if (error instanceof ConfigError) throw error;
    // A YAML error quotes lines of the file, which contains credentials.
    const reason = (error as NodeJS.ErrnoException).code ?? "invalid content or duplicate names";
    throw new ConfigError(`cannot load the kubeconfig (${reason}). Check it with 'kubectl config view'.`);
  }
  if (context !== undefined) config.setCurrentContext(context);
  if (!config.getContextObject(config.getCurrentContext())) {
    const missing = context === undefined ? "current context" : `context ${JSON.stringify(context)}`;
    throw new ConfigError(`the kubeconfig has no ${missing}. Select one that 'kubectl config get-contexts' lists.`);
  }
  return config;
}

function loadFile(config: KubeConfig, path: string): void {
  config.loadFromString(readKubeConfig(path));
  config.makePathsAbsolute(dirname(path));
}

/** The client finds and merges these files itself, and reads them without a limit. */
function loadDefaultFiles(config: KubeConfig): void {
  const listed = process.env["KUBECONFIG"];
  for (const path of listed ? listed.split(delimiter) : [join(homedir(), ".kube", "config")]) {
    // A pipe can be read only once.
    if (existsSync(path) && !statSync(path).isFIFO()) readKubeConfig(path);
  }
  config.loadFromDefault();
}

function readKubeConfig(path: string): string {
  const text = readSmallText(path, MAX_FILE_BYTES);
  if (text !== undefined) return text;
  throw new ConfigError(`a kubeconfig must be at most 16 MiB; ${JSON.stringify(path)} is larger. Check the path.`);
}
