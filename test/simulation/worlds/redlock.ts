/** The Redlock engine with its Lua scripts, over a simulated driver and network to three or five nodes. */
import { redlock, type RedlockOptions } from "../../../src/engines/redlock/index.ts";
import { connect } from "../../../src/index.ts";
import { SimulatedProcess } from "../../../engine-kit/simulation/world.ts";
import type { Network } from "../network.ts";
import type { Setup } from "../program.ts";
import { redisDeployment } from "../redis/deployment.ts";
import { SimulatedRedis } from "../redis/server.ts";
import { DRIFT, type Setting, type SettingKind, type Shape } from "../setting.ts";

const SHORT_SETTINGS = { maxTtlMs: 300, nodeTimeoutMs: 20, maxClockSkewMs: 50 };
/** The clock guard treats a drift of `maxClockSkewMs` within two quarantines as a jump. That is 0.2% by default. */
const SYNCHRONIZED_DRIFT = 0.000_05;
const FAULTS = ["busy", "reset", "deafen", "stall", "partition", "restart", "rejectLogin", "rejectClients"];

export interface RedlockWorldOptions extends RedlockOptions {
  /** Default: as the program says. */
  readonly nodes?: number;
}

export function redlockWorld({ nodes, ...options }: RedlockWorldOptions = {}): SettingKind {
  const shapeOf = ({ leases, servers = 3, persistent, durableNodes }: Setup): Shape => {
    const common = { servers: nodes ?? servers, features: ["transfer", "renew", "order"], faults: FAULTS };
    const losesData = !persistent && !durableNodes;
    // A connection attempt that hangs is abandoned after 5 s.
    if (leases === "short")
      return { ...common, losesData, ttlMs: 300, maxTtlMs: 300, recoveryMs: 5_000, passesOnMs: 1_500 };
    const timing = { ttlMs: 30_000, maxTtlMs: 60_000, recoveryMs: 6_000, expiryLagMs: 1_750, waiterLeaseMs: 10_000 };
    // A silent connection is replaced after 250 ms, a claim reserves the lock for 250 ms, and a ballot waits 50 ms.
    const quarantineMs = durableNodes ? 0 : 61_300;
    return { ...common, ...timing, losesData, quarantineMs, timersMs: 600, drift: SYNCHRONIZED_DRIFT };
  };
  return {
    name: "redlock",
    drawSetup: (world) => {
      const compat = world.chance(0.1);
      return {
        servers: world.chance(0.2) && 5,
        compat,
        // The legacy keys are lost in an empty restart, as with `redlock` itself.
        persistent: compat || world.chance(0.1),
        durableNodes: !compat && world.chance(0.15),
        database: world.chance(0.05) && 3,
        aliases: world.chance(0.05),
      };
    },
    shapeOf,
    create: (network, setup) => createSetting(network, setup, shapeOf(setup), options),
  };
}

function createSetting(network: Network, setup: Setup, shape: Shape, options: RedlockOptions): Setting {
  const { world } = network;
  const isShort = setup.leases === "short";
  const { drift = DRIFT } = shape;
  const nodes = Array.from({ length: shape.servers }, (_, index) => {
    const node = new SimulatedRedis(world, `node-${index}`, world.between(-drift, drift));
    node.isDurable = !shape.losesData;
    return node;
  });
  const deployment = redisDeployment(network, nodes, setup, shape.losesData);
  const settings = { ...(isShort ? SHORT_SETTINGS : {}), durableNodes: setup.durableNodes, ...options };
  const clients = new Map();
  const engineFor = (process: SimulatedProcess, index: number, bootstrap = false) => {
    if (!clients.has(process)) clients.set(process, deployment.driversFor(process, index));
    return redlock({ clients: clients.get(process), clock: process, ...settings, bootstrap });
  };
  return {
    ...deployment,
    engineFor,
    prepare: async () => {
      const process = new SimulatedProcess(world, "installer", 0);
      await new Promise((resolve) => process.after(0, resolve));
      const locks = await connect(engineFor(process, 0, true), { ttlMs: shape.ttlMs });
      await locks.request("first use", () => {});
      await locks.close();
    },
  };
}
