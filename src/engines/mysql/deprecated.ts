/** URL forms of an earlier release. */

/**
 * Rewrites `tls=insecure`, and `ca` without `tls`. `isTlsChosen`: another parameter already selects a TLS mode.
 * @deprecated These forms are replaced by `tls=true&insecureTls=true` and `tls=true&ca=FILE`.
 */
export function translateLegacyTls(parameters: Map<string, string>, isTlsChosen: boolean): void {
  if (parameters.get("tls") === "insecure" && !parameters.has("insecureTls")) {
    parameters.set("tls", "true").set("insecureTls", "true").delete("ca");
  } else if (parameters.has("ca") && !parameters.has("tls") && !isTlsChosen) {
    parameters.set("tls", "true");
  }
}
