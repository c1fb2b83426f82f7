/**
 * Timers and sockets inherit the async context in which they are created. Ours are shared, so they must not inherit a
 * caller's.
 */
import { AsyncResource } from "node:async_hooks";

/** The async context in which it was created. */
export class Context extends AsyncResource {
  /** `jest --detectOpenHandles` reports every resource that does not declare itself unreferenced. */
  hasRef(): boolean {
    return false;
  }
}

const root = new Context("Holdfast");

/** Calls `run` in the async context in which the library was loaded. */
export function detached<T>(run: () => T): T {
  return root.runInAsyncScope(run);
}
