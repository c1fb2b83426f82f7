/** Bundles a Worker with the esbuild settings that Wrangler uses for `nodejs_compat`, without its polyfills. */
import { builtinModules } from "node:module";
import { build } from "esbuild";

/** Node.js modules stay external. The runtime has no `require`, so CommonJS code gets them through a generated import. */
const nodeModules = {
  name: "node-modules",
  setup(plugin) {
    plugin.onResolve(
      { filter: new RegExp(`^(node:.+|cloudflare:.+|${builtinModules.join("|")})$`) },
      ({ path, kind }) => {
        const name = path.includes(":") ? path : `node:${path}`;
        return kind === "require-call" ? { path: name, namespace: "required" } : { path: name, external: true };
      },
    );
    plugin.onLoad({ filter: /./, namespace: "required" }, ({ path }) => ({
      contents: `import * as all from "${path}"; module.exports = all.default ?? all;`,
    }));
  },
};

export async function bundleWorker(entry, outfile) {
  await build({
    entryPoints: [entry],
    outfile,
    bundle: true,
    format: "esm",
    target: "es2024",
    conditions: ["workerd", "worker", "browser"],
    keepNames: true,
    plugins: [nodeModules],
    logLevel: "error",
  });
}
