/**
 * Preloaded into test processes, and inherited by their forks and worker threads. Node's resolver checks the file, its
 * real path and its `package.json` for every import, which is about 40% of the time that it takes to load `src`.
 */
const { registerHooks } = process.getBuiltinModule("node:module");

const ROOT = new URL("../../", import.meta.url).href;
/** These directories contain no symbolic links, and all their TypeScript files are ES modules. */
const DIRECTORIES = ["src/", "engine-kit/", "servers/"].map((directory) => ROOT + directory);

registerHooks({
  resolve(specifier, context, nextResolve) {
    if (specifier.startsWith(".") && specifier.endsWith(".ts") && context.parentURL?.startsWith(ROOT)) {
      const url = new URL(specifier, context.parentURL).href;
      if (DIRECTORIES.some((directory) => url.startsWith(directory)))
        return { url, format: "module-typescript", shortCircuit: true };
    }
    return nextResolve(specifier, context);
  },
});
