/** The `transaction` calls, callbacks and nested transactions from which the current code descends. */
import { AsyncLocalStorage } from "node:async_hooks";
import { disableStorage } from "../../../core/locks/holds/nesting.ts";

const storage = new AsyncLocalStorage<readonly object[]>();
const running = new Set<object>();

/** The outermost is first. */
export function ancestors(): readonly object[] {
  return storage.getStore() ?? [];
}

/** Makes `ancestor` known to the code that descends from `work`, until `leave` is called for it. */
export function descendFrom<T>(ancestor: object, work: () => T): T {
  running.add(ancestor);
  return storage.run([...ancestors().filter((each) => running.has(each)), ancestor], work);
}

export function leave(ancestor: object): void {
  running.delete(ancestor);
  if (running.size === 0) disableStorage(storage);
}

export function descendsFrom(ancestor: object): boolean {
  return ancestors().includes(ancestor);
}
