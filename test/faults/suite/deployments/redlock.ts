/**
 * Five independent Redis servers. They crash and come back, with their data or without, one at a time or all in a row; they are cut
 * off, frozen, replaced by others, or have their clocks set.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy, type FaultProxy } from "../../../../servers/fault-proxy.ts";
import { REDIS_AUTH, startRedis, type RedisServer } from "../../../../servers/redis.ts";
import { engineFor, type Deployment, type EngineSpec, type FaultKind } from "../deployment.ts";
import type { Dice } from "../dice.ts";
import { networkFaults } from "../network.ts";
import { clockJumps, frozen, frozenInTurn, until } from "../server-faults.ts";
import { redisSettings, unusual } from "./redis-settings.ts";
import { connectionsTo, immortalKeys } from "./redis.ts";

const NODES = 5;
const MAX_TTL_MS = 2_000;
/** A node that was restarted or is new votes after this long; with some time for clients to notice. */
const AWAY_MS = 2 * MAX_TTL_MS + 1_500;
/** Clients with the old list of nodes must still know a majority of the new one. */
const MAX_REPLACED = 2;
const MAX_SERVERS = NODES + 6;

class Nodes {
  /** Of all servers. */
  readonly settings: readonly string[];
  /** Those in use: all arrays are in the order of the positions. */
  readonly servers: RedisServer[] = [];
  readonly proxies: FaultProxy[] = [];
  readonly #former: { stop(): Promise<void> }[] = [];
  /** When a server was last without its vote, or will be for now. */
  readonly #awayAtMs = new Map<RedisServer, number>();
  readonly #replaces: string[] = [];

  constructor(settings: readonly string[]) {
    this.settings = settings;
  }

  async start(): Promise<void> {
    this.servers.push(...(await Promise.all(Array.from({ length: NODES }, () => this.#newServer()))));
    this.proxies.push(...(await Promise.all(this.servers.map(({ port }) => startFaultProxy(port)))));
    const first = engineFor({ kind: "redlock", options: { ...this.spec.options, bootstrap: true } });
    await first.open();
    await first.close();
  }

  /** What clients are told that are started from now on. */
  get spec(): EngineSpec & { kind: "redlock" } {
    const urls = this.proxies.map(({ address }) => `redis://${REDIS_AUTH}${address}`);
    const options = { urls, maxTtlMs: MAX_TTL_MS, nodeTimeoutMs: 100, replaces: [...this.#replaces] };
    return { kind: "redlock", options };
  }

  get started(): number {
    return NODES + this.#former.length;
  }

  get replaced(): number {
    return this.#replaces.length;
  }

  /** How many servers may have no vote at the moment. */
  get away(): number {
    return this.servers.filter((server) => !this.#votes(server)).length;
  }

  #votes(server: RedisServer): boolean {
    return performance.now() - (this.#awayAtMs.get(server) ?? -Infinity) > AWAY_MS;
  }

  voting(): RedisServer[] {
    return this.servers.filter((server) => this.#votes(server));
  }

  async whileAway(server: RedisServer, happen: () => Promise<void>): Promise<void> {
    this.#awayAtMs.set(server, Infinity);
    await happen();
    this.#awayAtMs.set(server, performance.now());
  }

  async allVote(): Promise<void> {
    const lastMs = Math.max(0, ...this.servers.map((server) => this.#awayAtMs.get(server) ?? 0));
    await sleep(Math.max(0, lastMs + AWAY_MS - performance.now()));
  }

  /** The documented way: a new server, and a client that is told which one leaves. The former server runs on. */
  async replace(position: number): Promise<void> {
    const server = await this.#newServer();
    const proxy = await startFaultProxy(server.port);
    const [formerServer, formerProxy] = [this.servers[position], this.proxies[position]];
    if (formerServer === undefined || formerProxy === undefined) return;
    this.#former.push({ stop: async () => void (await Promise.all([formerProxy.close(), formerServer.stop()])) });
    this.#replaces.push(formerProxy.address);
    this.servers[position] = server;
    this.proxies[position] = proxy;
    await this.whileAway(server, async () => {
      const client = engineFor(this.spec);
      await client.open();
      await sleep(AWAY_MS / 2);
      await client.close();
    });
  }

  /** A new machine at the same address. Clients that are connected stay with the former one. */
  async move(position: number): Promise<void> {
    const server = await this.#newServer();
    const former = this.servers[position];
    if (former === undefined) return;
    this.#former.push(former);
    this.servers[position] = server;
    await this.whileAway(server, async () => {
      this.proxies[position]?.moveTo(server.port);
      const client = engineFor(this.spec);
      await client.open();
      await client.close();
    });
  }

  #newServer(): Promise<RedisServer> {
    return startRedis({ clock: true, durable: true, settings: this.settings });
  }

  async stop(): Promise<void> {
    await Promise.all(this.proxies.map((proxy) => proxy.close()));
    await Promise.all([...this.servers, ...this.#former].map((server) => server.stop()));
  }
}

function restarts(nodes: Nodes): FaultKind[] {
  const one = (name: string, restart: (server: RedisServer) => Promise<void>): FaultKind => ({
    name,
    // With a majority gone, nobody is served until all may vote again: that is a fault of its own.
    possible: () => nodes.away < 2,
    async run(forMs, dice) {
      const server = dice.pick(nodes.voting());
      await nodes.whileAway(server, async () => {
        await server.kill();
        await sleep(forMs / 2);
        await restart(server);
      });
    },
  });
  const all = (name: string, restart: (server: RedisServer) => Promise<void>): FaultKind => ({
    name,
    async run(_, dice) {
      for (const server of nodes.servers) {
        await nodes.whileAway(server, () => restart(server));
        await sleep(dice.between(0, 300));
      }
      await nodes.allVote();
    },
  });
  return [
    { ...one("nodes killed and restarted empty", (server) => server.restartEmpty()), essential: true },
    one("nodes killed and restarted with data", (server) => server.restart()),
    all("all nodes restarted in a row, empty", (server) => server.restartEmpty()),
    { ...all("all nodes restarted in a row, with data", (server) => server.restart()), essential: true },
  ];
}

function replacements(nodes: Nodes): FaultKind[] {
  const isCalm = (): boolean => nodes.away === 0 && nodes.started < MAX_SERVERS;
  return [
    {
      name: "nodes replaced",
      possible: () => isCalm() && nodes.replaced < MAX_REPLACED,
      run: (_, dice) => nodes.replace(dice.pick([...nodes.servers.keys()])),
    },
    {
      name: "nodes replaced at the same address",
      possible: isCalm,
      run: (_, dice) => nodes.move(dice.pick([...nodes.servers.keys()])),
    },
  ];
}

export async function redlockDeployment(seedDice: Dice): Promise<Deployment> {
  const nodes = new Nodes(redisSettings(seedDice));
  await nodes.start();
  let wrongClockAtMs = -Infinity;
  return {
    engine: "redlock",
    what: `five servers; their clocks jump${unusual(nodes.settings)}`,
    traits: engineFor(nodes.spec).traits,
    get spec() {
      return nodes.spec;
    },
    ttlMs: 1_500,
    roundingMs: 500,
    faults: [
      frozen("nodes frozen", (dice) => dice.pick(nodes.servers)),
      frozenInTurn("all nodes frozen in turn", nodes.servers),
      ...restarts(nodes),
      ...replacements(nodes),
      {
        name: "majorities frozen",
        async run(forMs) {
          const frozenOnes = nodes.servers.slice(0, 3);
          for (const server of frozenOnes) server.freeze();
          await sleep(forMs);
          for (const server of frozenOnes) server.thaw();
        },
      },
      clockJumps("clock jumps of a node", 2_500, (dice) => {
        const server = dice.pick(nodes.servers);
        return {
          async setClockOffset(offsetMs) {
            wrongClockAtMs = performance.now();
            await server.setClockOffset(offsetMs);
          },
        };
      }),
      ...networkFaults(nodes.proxies),
    ],
    serving: async () => {
      await until("the nodes serve", async () => {
        const answers = await Promise.all(nodes.servers.map((server) => server.command("PING")));
        return answers.every((answer) => answer === "PONG");
      });
      // Nodes that were restarted or are new, or whose clock was off, vote again.
      await nodes.allVote();
      await sleep(Math.max(0, wrongClockAtMs + AWAY_MS - performance.now()));
    },
    leftovers: async () =>
      (await immortalKeys(nodes.servers)).filter((line) => !line.includes("key holdfast:redlock:")),
    remains: () => connectionsTo(nodes.servers),
    stop: () => nodes.stop(),
  };
}
