/** The lease engine over a simulated network. The server keeps its queues by the pure rule, and a witness checks every change. */
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import { GuardedStore, LossyServer } from "../lossy-server.ts";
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

/** The shape of a lease engine whose server loses data, and which therefore has a gate. */
export function gatedShape(setup: Setup): Shape {
  return { ...leaseShape(setup), faults: ["restartEmpty", "failover"], hasGate: true };
}

/** `bug` injects a bug into the store of each client. */
export function leaseWorld({ bug = (store) => store }: { bug?: StoreBug } = {}): SettingKind {
  return { name: "lease", shapeOf: gatedShape, create: (network, setup) => createSetting(network, setup, bug) };
}

function createSetting({ world, weather }: Network, { leases }: Setup, bug: StoreBug): Setting {
  const server = new LossyServer(world, world.between(-DRIFT, DRIFT));
  let witness = new Witness();
  const violations: string[] = [];
  const replicas = new Map<object, LossyServer["operations"]>();
  server.onVerb = () => {
    const now = { monoMs: server.process.monotonicMs(), wallMs: server.process.wallMs() };
    for (const name of WITNESSED) {
      // Earlier releases call the field `asked`.
      const queue = server.current.space
        .list(name, now)
        .map(({ asked, spec, events, mode, limit, token, expiresAtMs }) => ({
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
      const store = new GuardedStore(process, server, weather, timeoutMs);
      return new LeaseEngine(bug(store, process), process);
    },
    stopReplication: (failover) => void replicas.set(failover, server.operations),
    apply: (fault) => {
      if (fault.do === "freeze") return server.process.pause(fault.ms);
      server.replace(fault.do === "failover" ? "failover" : "restart", replicas.get(fault) ?? [], fault.servesMs);
      witness = new Witness();
    },
    check: () => violations.splice(0),
  };
}
