/**
 * Preloaded into the files that only compute. node:test follows every promise with an async hook, which takes about a
 * quarter of the CPU time of a simulation. Without that, an unhandled rejection fails its file and names no test, and a
 * test or hook that is declared after an `await` belongs to the file instead of its suite.
 */
const hooks = process.getBuiltinModule("node:async_hooks");
const { createHook } = hooks;

hooks.createHook = (callbacks) => createHook(Object.assign({ trackPromises: false }, callbacks));
