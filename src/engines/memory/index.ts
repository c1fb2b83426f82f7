/** The memory engine: locks within one process. For tests, and for programs that may later change the URL. */
import { systemClock, type Clock } from "../../runtime/clock.ts";
import type { Engine } from "../../core/contract/engine.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { checkKnown } from "../../config/known-options.ts";
import { urlText } from "../../config/url.ts";
import { LeaseEngine } from "../../core/lease/lease-engine.ts";
import { MemorySpace } from "./space.ts";
import { MemoryStore } from "./store.ts";

export interface MemoryOptions {
  /** Engines with the same name share their locks; "" is the space of the URL `memory:`. Default: a space of its own. */
  name?: string | undefined;
  /** Default: this machine's clocks. Hand over a `ManualClock` to decide what time it is. */
  clock?: Clock | undefined;
}

const named = new Map<string, MemorySpace>();

function spaceNamed(name: string): MemorySpace {
  const space = named.get(name) ?? new MemorySpace();
  named.set(name, space);
  return space;
}

/**
 * Locks in this process's memory. Cost of every operation: no round trip.
 * @example
 * import { connect } from "holdfast";
 * import { memory } from "holdfast/engines/memory";
 *
 * const locks = await connect(memory()); // a space of its own, for one test
 * await locks.close();
 */
export function memory(options: MemoryOptions = {}): Engine {
  checkKnown(options, ["name", "clock"] satisfies (keyof MemoryOptions)[]);
  const clock = options.clock ?? systemClock;
  const space = options.name === undefined ? new MemorySpace() : spaceNamed(options.name);
  return new LeaseEngine(new MemoryStore(space, clock), clock);
}

/** `memory:` is one space for a process, or for each of its worker threads; `memory:name` is another one for each name. */
export function fromUrl(url: string | URL): Engine {
  const name = urlText(url).slice("memory:".length);
  if (/[?#]/.test(name)) throw new ConfigError("memory: takes a plain name and no options, for example memory:test");
  return memory({ name });
}
