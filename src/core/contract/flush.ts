/** Waits for an engine's releases without closing it. */
import type { Engine } from "./engine.ts";

/** Resolves when the releases and withdrawals in flight have ended. It may read `name` to find that out. */
export async function flush(engine: Engine, name: string): Promise<void> {
  await (engine.flush?.(name) ?? engine.inspect(name, { holdersOnly: true }));
}
