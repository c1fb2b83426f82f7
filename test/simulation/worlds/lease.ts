/** The lease engine over a simulated network. The server keeps its queues by the pure rule, and a witness checks every change. */
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import { MemorySpace } from "../../../src/engines/memory/space.ts";
import { MemoryStore } from "../../../src/engines/memory/store.ts";
import { SimulatedServer, SimulatedStore } from "../../../engine-kit/simulation/network.ts";
import type { Network } from "../network.ts";
import type { StoreBug } from "../injected-bugs.ts";
import { nameOf, type Setup } from "../program.ts";
import { DRIFT, type Setting, type SettingKind, type Shape } from "../setting.ts";
import { keptId, Witness } from "../witness.ts";

const WITNESSED = ["election", nameOf(0), nameOf(1)];

/** The shape of the engines that are built on `LeaseEngine`. It lacks "order", because this world reorders messages. */
export function leaseShape({ leases }: Setup): Shape {
  const common = { servers: 1, features: ["shared", "minHold", "transfer", "renew", "standbys"], faults: [] };
  if (leases === "short") return { ...common, ttlMs: 300, maxTtlMs: 600, recoveryMs: 0, passesOnMs: 600 };
  return { ...common, ttlMs: 30_000, maxTtlMs: 60_000, recoveryMs: 8_000, waiterLeaseMs: 10_000, expiryLagMs: 300 };
}

/** `bug` injects a bug into the store of each client. */
export function leaseWorld({ bug = (store) => store }: { bug?: StoreBug } = {}): SettingKind {
  return { name: "lease", shapeOf: leaseShape, create: (network, setup) => createSetting(network, setup, bug) };
}

function createSetting({ world, weather }: Network, { leases }: Setup, bug: StoreBug): Setting {
  const server = new SimulatedServer(world, world.between(-DRIFT, DRIFT));
  const space = new MemorySpace();
  const witness = new Witness();
  const violations: string[] = [];
  server.onVerb = () => {
    const now = { monoMs: server.process.monotonicMs(), wallMs: server.process.wallMs() };
    for (const name of WITNESSED) {
      // Earlier releases call the field `asked`.
      const queue = space.list(name, now).map(({ asked, spec, events, mode, limit, token, expiresAtMs }) => ({
        // A late copy of a request may be queued behind its own minimum hold.
        requestId: events === undefined ? keptId(token) : (spec ?? asked).requestId,
        mode,
        limit,
        token,
        expiresAtMs,
      }));
      violations.push(...witness.look(name, queue, now.monoMs));
    }
  };
  const timeoutMs = leases === "short" ? undefined : 5_000;
  return {
    servers: [server.process],
    engineFor: (process) => {
      const store = new SimulatedStore(process, server, weather, new MemoryStore(space, server.process), timeoutMs);
      return new LeaseEngine(bug(store, process), process);
    },
    apply: ({ ms }) => server.process.pause(ms),
    check: () => violations.splice(0),
  };
}
