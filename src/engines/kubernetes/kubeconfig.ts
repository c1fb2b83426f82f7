/** Loads a kubeconfig file with `@kubernetes/client-node`, which is an optional peer dependency. */
import { resolve } from "node:path";
import { importFailure, loadDriver } from "../../runtime/driver.ts";
import { ConfigError } from "../../runtime/errors.ts";
import type { KubeConfigLike } from "./credentials.ts";

interface KubeConfig extends KubeConfigLike {
  loadFromFile(path: string): void;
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
    if (file === undefined) config.loadFromDefault();
    else config.loadFromFile(resolve(file));
  } catch (error) {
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
