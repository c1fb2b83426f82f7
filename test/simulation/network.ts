/**
 * TCP connections between simulated processes. Messages keep their order, and nothing is delivered after a lost one.
 */
import type { Weather } from "../../engine-kit/simulation/network.ts";
import type { SimulatedProcess, World } from "../../engine-kit/simulation/world.ts";

export const MAX_LATENCY_MS = 5;

export class Network {
  readonly world: World;
  /** May change while the world runs. */
  readonly weather: Weather;
  /** Added to every message. */
  distanceMs: number = 0;
  readonly links: Set<Link> = new Set();
  /** A busy process reads its sockets only at multiples of this interval, so several replies arrive in one read. */
  readonly readEveryMs: Map<SimulatedProcess, number> = new Map();
  /** When each partition ends, by client and server. */
  readonly #partitions = new Map<string, number>();

  constructor(world: World, weather: Weather) {
    this.world = world;
    this.weather = weather;
  }

  linksOf(client: SimulatedProcess, server?: SimulatedProcess): Link[] {
    return [...this.links].filter((link) => link.client === client && (server === undefined || link.server === server));
  }

  /** Nothing passes for `ms`, on old or new connections. Afterwards TCP delivers what was sent. */
  partition(client: SimulatedProcess, server: SimulatedProcess, ms: number): void {
    const untilMs = Math.max(this.partitionedUntilMs(client, server), this.world.nowMs + ms);
    this.#partitions.set(`${client.name} ${server.name}`, untilMs);
    for (const link of this.linksOf(client, server)) link.stall(ms);
  }

  partitionedUntilMs(client: SimulatedProcess, server: SimulatedProcess): number {
    return this.#partitions.get(`${client.name} ${server.name}`) ?? 0;
  }

  latencyMs(): number {
    const { slow, slowMs } = this.weather;
    return this.distanceMs + this.world.between(0.1, this.world.chance(slow) ? slowMs : MAX_LATENCY_MS);
  }
}

interface Message {
  readonly atMs: number;
  readonly receive: () => void;
}

/** One direction of a connection. */
class Pipe {
  readonly #world: World;
  readonly #blockedUntilMs: (dueMs: number) => number;
  readonly #read: (messages: Message[]) => void;
  readonly #messages: Message[] = [];

  constructor(world: World, blockedUntilMs: (dueMs: number) => number, read: (messages: Message[]) => void) {
    this.#world = world;
    this.#blockedUntilMs = blockedUntilMs;
    this.#read = read;
  }

  send(atMs: number, receive: () => void): void {
    if (this.#messages.push({ atMs, receive }) === 1) this.#wakeAt(atMs);
  }

  #wakeAt(atMs: number): void {
    this.#world.after(atMs - this.#world.nowMs, () => this.#deliver(atMs), true);
  }

  #deliver(dueMs: number): void {
    const untilMs = this.#blockedUntilMs(dueMs);
    if (untilMs > dueMs) return this.#wakeAt(untilMs);
    const late = this.#messages.findIndex(({ atMs }) => atMs > dueMs);
    const due = this.#messages.splice(0, late < 0 ? Infinity : late);
    const [next] = this.#messages;
    if (next !== undefined) this.#wakeAt(next.atMs);
    this.#read(due);
  }
}

export interface LinkEvents {
  /** On the server: the connection has ended. */
  serverEnded(): void;
  /** In the client: the server or the network has closed the connection. */
  clientEnded(): void;
  /** In the client: all messages of one read have been received. */
  read?(): void;
}

export class Link {
  readonly client: SimulatedProcess;
  readonly server: SimulatedProcess;
  isSubscriber: boolean = false;
  /** Called when a message is lost, after which nothing passes any more. */
  onStuck: () => void = () => {};
  readonly #network: Network;
  readonly #events: LinkEvents;
  readonly #up: Pipe;
  readonly #down: Pipe;
  #stalledUntilMs: number;
  #isStuck = false;
  #isClientOpen = true;
  #isServerOpen = true;

  constructor(network: Network, client: SimulatedProcess, server: SimulatedProcess, events: LinkEvents) {
    this.client = client;
    this.server = server;
    this.#network = network;
    this.#events = events;
    this.#stalledUntilMs = network.partitionedUntilMs(client, server);
    this.#up = new Pipe(
      network.world,
      () => Math.max(this.#stalledUntilMs, server.pausedUntilMs),
      (messages) => messages.forEach(({ receive }) => this.#isServerOpen && receive()),
    );
    this.#down = new Pipe(
      network.world,
      (dueMs) => Math.max(this.#stalledUntilMs, client.pausedUntilMs, this.#nextReadMs(dueMs)),
      (messages) => this.#clientReads(messages),
    );
    network.links.add(this);
  }

  toServer(receive: () => void): void {
    if (this.#isClientOpen && !this.client.dead && !this.#isLost()) this.#up.send(this.#arrivalMs(), receive);
  }

  toClient(receive: () => void): void {
    if (this.#isServerOpen && !this.#isLost()) this.#down.send(this.#arrivalMs(this.server.pausedUntilMs), receive);
  }

  /** The client closes its end. The server still receives what was sent before. */
  close(): void {
    if (!this.#isClientOpen) return;
    this.#isClientOpen = false;
    this.#up.send(this.#arrivalMs(), () => this.#endOnServer());
  }

  /** The server closes its end and discards what it has not read. */
  reset(): void {
    if (!this.#isServerOpen) return;
    this.#endOnServer();
    this.#down.send(this.#arrivalMs(), () => {
      this.#events.read?.();
      this.#isClientOpen = false;
      this.#events.clientEnded();
    });
  }

  /** Only the server learns that the connection has ended, as when a NAT device forgets it. */
  drop(): void {
    this.#endOnServer();
  }

  /** Delays all messages for `ms`. They arrive even if the client has replaced the connection by then. */
  stall(ms: number): void {
    this.#stalledUntilMs = Math.max(this.#stalledUntilMs, this.#network.world.nowMs + ms);
  }

  #endOnServer(): void {
    if (!this.#isServerOpen) return;
    this.#isServerOpen = false;
    this.#network.links.delete(this);
    this.#events.serverEnded();
  }

  #clientReads(messages: readonly Message[]): void {
    if (!this.#isClientOpen) return;
    this.client.deliver(() => {
      for (const { receive } of messages) if (this.#isClientOpen) receive();
      if (this.#isClientOpen) this.#events.read?.();
    });
  }

  #nextReadMs(dueMs: number): number {
    const everyMs = this.#network.readEveryMs.get(this.client);
    return everyMs === undefined ? 0 : Math.ceil(dueMs / everyMs) * everyMs;
  }

  #arrivalMs(notBeforeMs = 0): number {
    return Math.max(this.#network.world.nowMs, notBeforeMs) + this.#network.latencyMs();
  }

  #isLost(): boolean {
    if (this.#isStuck || !this.#network.world.chance(this.#network.weather.lost)) return this.#isStuck;
    this.onStuck();
    return (this.#isStuck = true);
  }
}
