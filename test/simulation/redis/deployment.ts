/** The part of a world that the Redis and Redlock engines share: the servers, their faults and the application's clients. */
import type { SimulatedProcess } from "../../../engine-kit/simulation/world.ts";
import type { Network } from "../network.ts";
import type { Setup } from "../program.ts";
import type { Setting } from "../setting.ts";
import { SimulatedIoredis } from "./driver.ts";
import type { SimulatedRedis } from "./server.ts";

const REFUSALS = {
  restart: "connect ECONNREFUSED",
  rejectLogin: "WRONGPASS invalid username-password pair or user is disabled.",
  rejectClients: "ERR max number of clients reached",
};

export function redisDeployment(
  network: Network,
  servers: readonly SimulatedRedis[],
  { database = 0, aliases = false }: Setup,
  losesData: boolean,
): Omit<Setting, "engineFor"> {
  const active = new Set();
  const replicas = new Map<object, number>();
  const update = (server: SimulatedRedis): void => {
    const verbs = [...active].filter((fault) => servers[fault.server] === server).map((fault) => fault.do);
    server.isReplica = verbs.includes("demote");
    server.refusal = Object.entries(REFUSALS).find(([verb]) => verbs.includes(verb))?.[1];
  };
  return {
    servers: servers.map(({ process }) => process),
    driversFor: (process: SimulatedProcess, index: number) =>
      servers.map((server) => {
        const isOdd = index % 2 === 1;
        const host = aliases && isOdd ? `${server.process.name}.localhost` : server.process.name;
        const driver = new SimulatedIoredis({ network, process, server }, { host, db: isOdd ? 0 : database });
        if (isOdd && database !== 0) driver.select(database).catch(() => {});
        return driver.on("error", () => {});
      }),
    stopReplication: (failover) => void replicas.set(failover, servers[failover.server].copy()),
    apply: (fault) => {
      const server = servers[fault.server];
      if (fault.do === "freeze") return server.process.pause(fault.ms);
      if (fault.do === "flush") return [0, database].forEach((each) => server.command(["flushdb"], each));
      if (fault.do === "restartEmpty") return server.restartEmpty();
      if (fault.do === "failover") return server.failOverTo(replicas.get(fault), fault.servesMs);
      if (fault.do === "restart") server[losesData ? "restartEmpty" : "restart"]();
      if (fault.do === "rejectLogin") server.disconnectAll();
      active.add(fault);
      update(server);
      network.world.after(fault.ms ?? 0, () => active.delete(fault) && update(server), true);
    },
    dispose: () => servers.forEach((server) => server.deleteData()),
  };
}
