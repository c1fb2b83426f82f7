/** The memory engine under test. It has no server, so faults are injected in front of the store. */
import { sleep, systemClock, type Clock } from "../../../src/runtime/clock.ts";
import type { Engine } from "../../../src/core/contract/engine.ts";
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import type { LeaseStore } from "../../../src/core/contract/lease-store.ts";
import { MemorySpace } from "../../../src/engines/memory/space.ts";
import { MemoryStore } from "../../../src/engines/memory/store.ts";
import { connect, type LeaseOptions, type LockManager } from "../../../src/index.ts";
import { Faults, FaultyStore } from "../../../engine-kit/faulty-store.ts";
import type { Subject } from "../../../engine-kit/subject.ts";

/** Hooks for injected bugs; see wrong-engines.ts. */
export interface BugInjection {
  readonly store?: (store: LeaseStore) => LeaseStore;
  readonly engine?: (engine: Engine) => Engine;
}

/** A private memory space and its fault hooks. */
export function memorySubject({ store = (own) => own, engine = (own) => own }: BugInjection = {}): Subject {
  const space = new MemorySpace();
  const faults = new Faults();
  const open = (clock: Clock, defaults?: LeaseOptions, roundTripMs = 0): Promise<LockManager> => {
    const near = new FaultyStore(new MemoryStore(space, clock), faults, clock);
    const altered = store(roundTripMs === 0 ? near : withLatency(near, roundTripMs));
    return connect(engine(new LeaseEngine(altered, clock)), defaults);
  };
  return {
    name: "memory",
    traits: new MemoryStore(space, systemClock).traits,
    connect: (defaults) => open(systemClock, defaults),
    connectWithLatency: (roundTripMs, defaults) => open(systemClock, defaults, roundTripMs),
    url: () => "memory:",
    ...faultsWithoutServer(faults, open),
  };
}

function withLatency(store: LeaseStore, roundTripMs: number): LeaseStore {
  for (const method of ["request", "renew", "release", "withdraw", "inspect"] as const) {
    const call = store[method].bind(store);
    Reflect.set(store, method, async (...args: unknown[]) => {
      await sleep(systemClock, roundTripMs / 2);
      const result = await Reflect.apply(call, store, args);
      await sleep(systemClock, roundTripMs / 2);
      return result;
    });
  }
  return store;
}

/** The fault hooks of an in-process store, and the reasons for those it lacks. */
export function faultsWithoutServer(
  faults: Faults,
  open: (clock: Clock, defaults?: LeaseOptions) => Promise<LockManager>,
): Pick<Subject, "hooks" | "whyNot"> {
  return {
    hooks: {
      connectWithClock: open,
      freezeServer: async () => faults.freeze(),
      thawServer: async () => faults.thaw(),
      cutConnections: async () => faults.cut(),
      dropWakeups: async () => {
        faults.wakeupsDropped = true;
        return async () => {
          faults.wakeupsDropped = false;
        };
      },
      loseReplies: async () => {
        faults.repliesLost = true;
        return async () => {
          faults.repliesLost = false;
        };
      },
      countCommands: async () => faults.commands,
    },
    whyNot: {
      connectNowhere: "there is no server that could be away",
      loseSession: "its leases are its own, not a session's",
      restartServer: "it ends with its process",
      killServer: "it has no server",
    },
  };
}

export const subjects: readonly Subject[] = [memorySubject()];
