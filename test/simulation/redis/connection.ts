/** One connection to a simulated Redis server. */
import type { SimulatedProcess } from "../../../engine-kit/simulation/world.ts";
import { Link, type Network } from "../network.ts";
import type { Listener, SimulatedRedis } from "./server.ts";

const CLOSED = "Connection is closed.";

export class SimulatedConnection {
  readonly #network: Network;
  readonly #address: SimulatedRedis;
  readonly #link: Link;
  readonly #pending = new Set<(error: Error) => void>();
  readonly #listeners: Listener[] = [];
  #database = 0;
  #onEnd: ((error: Error) => void) | undefined;
  #isClosed = false;

  constructor(network: Network, client: SimulatedProcess, server: SimulatedRedis) {
    this.#network = network;
    this.#address = server;
    this.#link = new Link(network, client, server.process, {
      serverEnded: () => {
        for (const listener of this.#listeners) this.#server.unlisten(listener);
        server.links.delete(this.#link);
      },
      clientEnded: () => {
        // The listener comes first, so that a driver knows of the end when its commands fail.
        this.#onEnd?.(new Error(CLOSED));
        this.close();
      },
    });
    server.links.set(this.#link, server);
  }

  /** After a failover, this may be the former primary. */
  get #server(): SimulatedRedis {
    return this.#address.links.get(this.#link) ?? this.#address;
  }

  ready(): Promise<void> {
    return this.logIn(0);
  }

  /** Connects, logs in and selects `database`. */
  async logIn(database: number = 0): Promise<void> {
    await this.#request(() => {
      if (this.#server.refusal !== undefined) throw new Error(this.#server.refusal);
      this.#database = database;
    });
  }

  send(command: readonly string[]): Promise<unknown> {
    return this.#request(() => {
      if (command[0] !== "select") return this.#server.command(command, this.#database);
      this.#database = Number(command[1]);
      return "OK";
    });
  }

  async subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    this.#link.isSubscriber = true;
    const { world, weather } = this.#network;
    // A single message may be lost, as happens in a failover or when a buffer is full.
    const receive = (message: string): void => {
      if (!world.chance(weather.lostWakeups)) this.#link.toClient(() => onMessage(message));
    };
    await this.#request(() => {
      const listener = { client: this.#link.client.name, channel, receive };
      this.#listeners.push(listener);
      this.#server.listen(listener);
    });
  }

  async unsubscribe(channel: string): Promise<void> {
    await this.#request(() => {
      for (const listener of this.#listeners) if (listener.channel === channel) this.#server.unlisten(listener);
    });
  }

  keepAlive(): void {}

  /** Closes the connection `ms` after it got stuck, as the operating system does in the end. */
  resetIfStuck(ms: number): void {
    this.#link.onStuck = () => this.#network.world.after(ms, () => this.#link.reset());
  }

  /** Called if the server closes the connection. */
  onEnd(listener: (error: Error) => void): void {
    this.#onEnd = listener;
  }

  close(): void {
    this.#isClosed = true;
    for (const reject of this.#pending) reject(new Error(CLOSED));
    this.#pending.clear();
    this.#link.close();
  }

  #request(execute: () => unknown): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) throw new Error(CLOSED);
      this.#pending.add(reject);
      const reply = (settle: () => void): void => this.#link.toClient(() => this.#pending.delete(reject) && settle());
      this.#link.toServer(() => {
        try {
          const value = execute();
          reply(() => resolve(value));
        } catch (error) {
          reply(() => reject(error));
        }
      });
    });
  }
}
