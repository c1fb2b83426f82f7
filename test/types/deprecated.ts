/** Programs written for earlier releases. Compiled, never run. */
import { memory } from "../../src/engines/memory/index.ts";
import {
  ClosedError,
  type CompatibleEngine,
  connect,
  type Engine,
  LockStolenError,
  type Traits,
} from "../../src/index.ts";

declare const oldTraits: Omit<Traits, "handOver" | "wakeups">;
declare const oldMethods: Pick<Engine, "clock" | "open" | "request" | "inspect" | "names" | "evict" | "close">;
const engine: CompatibleEngine = { ...oldMethods, traits: { ...oldTraits, bells: "push" } };
const locks = await connect(engine);

export const bells: "push" | "recheck" = locks.traits.bells;
export const handOver: boolean = locks.traits.handOver && memory().traits.handOver;
export const listener: (signal: NodeJS.Signals) => unknown = locks.close.bind(locks);
export const stolenName = (error: unknown): string => (error instanceof LockStolenError ? error.lockName : "");
memory().withdraw(new ClosedError());

// Programs that wrap an engine call this without a check.
declare const current: Engine;
current.withdraw(new ClosedError());
