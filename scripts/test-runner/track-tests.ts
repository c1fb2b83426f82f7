/**
 * Preloaded into test processes. To find the current test, `node:test` enables an async hook that records the creation and
 * garbage collection of every promise, which costs up to 40% of a test file's CPU time. While `node:test`
 * loads, this module gives it an equivalent that is based on `AsyncLocalStorage`. Other modules see the original
 * `node:async_hooks`.
 */
import type { HookCallbacks } from "node:async_hooks";

function loadTestRunner(): void {
  const hooks = process.getBuiltinModule("node:async_hooks");
  const { AsyncResource, createHook, executionAsyncId } = hooks;
  const currentId = new hooks.AsyncLocalStorage<number>();
  let callbacks: HookCallbacks | undefined;

  /** The base class of tests, suites and their hooks. */
  class TrackedResource extends AsyncResource {
    constructor(type: string) {
      super(type);
      callbacks?.init?.(this.asyncId(), type, currentId.getStore() ?? 0, this);
    }

    override runInAsyncScope<This, Result>(
      body: (this: This, ...args: unknown[]) => Result,
      self?: This,
      ...args: unknown[]
    ): Result {
      return super.runInAsyncScope(() => currentId.run(this.asyncId(), () => body.apply(self as This, args)));
    }
  }

  // `node:test` would load it too, and it must get the original class.
  process.getBuiltinModule("node:stream");
  Object.assign(hooks, {
    AsyncResource: TrackedResource,
    executionAsyncId: () => currentId.getStore() ?? 0,
    createHook: (given: HookCallbacks) => ({
      enable: () => void (callbacks = given),
      disable: () => void (callbacks = undefined),
    }),
  });
  process.getBuiltinModule("node:test");
  Object.assign(hooks, { AsyncResource, createHook, executionAsyncId });
}

// Forks and worker threads inherit the flag that loads this module.
if (process.argv[1]?.endsWith(".test.ts")) loadTestRunner();
