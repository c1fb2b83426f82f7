/** `--kubeconfig` and `--context`. Without them no kubeconfig is read, because it could select any cluster. */
import type { Engine } from "../index.ts";
import type { Arguments } from "./arguments.ts";

/** Returns a function that creates the engine for a `kubernetes:` URL, or undefined if neither option is given. */
export function kubeconfigEngine(given: Arguments): ((url: string) => Promise<Engine>) | undefined {
  const file = given.text("kubeconfig");
  let context = given.text("context");
  if (file === undefined && context === undefined) return undefined;
  return async (url) => {
    const { kubernetes } = await import("../engines/kubernetes/index.ts");
    const { loadKubeConfig } = await import("../engines/kubernetes/kubeconfig.ts");
    const { readKubeConfigUrl } = await import("../engines/kubernetes/options.ts");
    const options = readKubeConfigUrl(url);
    const kubeConfig = await loadKubeConfig(file, context);
    // `lead` connects again for each campaign, and must not follow `kubectl config use-context` to another cluster.
    context = kubeConfig.getCurrentContext();
    return kubernetes({ ...options, kubeConfig });
  };
}
