/** The memory engine. Clients are simulated in one process, and faults are injected between them and the store. */
import { setTimeout as sleep } from "node:timers/promises";
import { systemClock } from "../../../../src/runtime/clock.ts";
import { LeaseEngine } from "../../../../src/core/lease/lease-engine.ts";
import { MemorySpace } from "../../../../src/engines/memory/space.ts";
import { MemoryStore } from "../../../../src/engines/memory/store.ts";
import { Faults, FaultyStore } from "../../../../engine-kit/faulty-store.ts";
import type { BugInjection } from "../../../conformance/subjects/memory.ts";
import { DEFAULT_TTL_MS, type Deployment, type FaultKind, type Scenario } from "../deployment.ts";

/** Optionally injects a bug, which the suite must detect. */
export async function memoryDeployment(
  { store, engine }: BugInjection = {},
  scenario: Scenario = "crashes",
): Promise<Deployment> {
  const space = new MemorySpace();
  const faults = new Faults();
  const during = (name: string, begin: () => void, end: () => void): FaultKind => ({
    name,
    async run(forMs) {
      begin();
      await sleep(forMs);
      end();
    },
  });
  return {
    engine: "memory",
    what: "one process, clients in it",
    traits: new MemoryStore(space, systemClock).traits,
    open: (clock) => {
      const own = new FaultyStore(new MemoryStore(space, clock), faults, clock);
      const made = new LeaseEngine(store?.(own) ?? own, clock);
      return engine?.(made) ?? made;
    },
    ttlMs: scenario === "maintenance" ? DEFAULT_TTL_MS : 1_000,
    roundingMs: 0,
    faults: [
      during(
        "engines frozen",
        () => faults.freeze(),
        () => faults.thaw(),
      ),
      { name: "connections reset", impact: "delay", run: async () => faults.cut() },
      during(
        "replies lost",
        () => (faults.repliesLost = true),
        () => (faults.repliesLost = false),
      ),
      {
        ...during(
          "wake-ups lost",
          () => (faults.wakeupsDropped = true),
          () => (faults.wakeupsDropped = false),
        ),
        impact: "delay",
      },
    ],
    procedures: [
      {
        name: "stores frozen",
        async run({ random }) {
          faults.freeze();
          await sleep(random.between(100, 1_000));
          faults.thaw();
        },
      },
      { name: "connections reset", run: async () => faults.cut() },
    ],
    servers: () => [],
    serving: async () => {},
    leftovers: async () => {
      const left: string[] = [];
      const look = new MemoryStore(space, systemClock);
      for await (const name of look.names("")) {
        if (name.includes(":")) continue;
        const requests = await look.inspect(name);
        if (requests.length > 0) left.push(`${requests.length} requests for ${JSON.stringify(name)}`);
      }
      return left;
    },
    remains: async () => [],
    stop: async () => {},
  };
}
