/** Imported with `?name=PACKAGE&parent=URL`: resolves PACKAGE as if the file at URL had imported it. */
import { createRequire, registerHooks } from "node:module";
import { pathToFileURL } from "node:url";

const { name, parent = "" } = Object.fromEntries(new URL(import.meta.url).searchParams);

registerHooks({
  resolve(specifier, context, next) {
    if (specifier.split("/")[0] !== name || context.parentURL === parent) return next(specifier, context);
    if ([...context.conditions].includes("import")) return next(specifier, { ...context, parentURL: parent });
    // The CommonJS resolver ignores a changed parentURL.
    return { url: pathToFileURL(createRequire(parent).resolve(specifier)).href, shortCircuit: true };
  },
});
