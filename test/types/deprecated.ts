/** Programs written for earlier releases. Compiled, never run. */
import { memory } from "../../src/engines/memory/index.ts";
import { ClosedError, connect, type Engine, LockStolenError, type Traits } from "../../src/index.ts";

declare const oldTraits: Omit<Traits, "handOver" | "wakeups">;
declare const oldMethods: Pick<Engine, "clock" | "open" | "request" | "inspect" | "names" | "evict" | "close">;
const engine: Engine = { ...oldMethods, traits: { ...oldTraits, bells: "push" } };
const locks = await connect(engine);

export const bells: "push" | "recheck" = locks.traits.bells;
export const handOver: boolean = locks.traits.handOver && memory().traits.handOver;
export const listener: (signal: NodeJS.Signals) => unknown = locks.close.bind(locks);
export const stolenName = (error: unknown): string => (error instanceof LockStolenError ? error.lockName : "");
memory().withdraw(new ClosedError());
