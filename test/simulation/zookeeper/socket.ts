/** A stand-in for a TCP socket to a member of the simulated ensemble. Bytes that are due together arrive in one chunk. */
import type { SimulatedProcess } from "../../../engine-kit/simulation/world.ts";
import { Link, type Network } from "../network.ts";
import { ServerConnection } from "./connection.ts";
import type { Member } from "./server.ts";

export class SimulatedSocket {
  readonly #network: Network;
  readonly #client: SimulatedProcess;
  readonly #received: Buffer[] = [];
  #link: Link | undefined;
  #isDestroyed = false;
  #connection: ServerConnection | undefined;
  #onData: (chunk: Buffer) => void = () => {};
  #onClose: () => void = () => {};

  constructor(network: Network, client: SimulatedProcess) {
    this.#network = network;
    this.#client = client;
  }

  connect(member: Member, onOpen: () => void): this {
    if (this.#isDestroyed) return this;
    const link = new Link(this.#network, this.#client, member.process, {
      serverEnded: () => this.#connection?.end(),
      clientEnded: () => this.#onClose(),
      read: () => this.#received.length > 0 && this.#onData(Buffer.concat(this.#received.splice(0))),
    });
    this.#link = link;
    link.toServer(() => {
      this.#connection = new ServerConnection(member, {
        send: (bytes) => link.toClient(() => this.#received.push(bytes)),
        close: () => link.reset(),
      });
      link.toClient(onOpen);
    });
    return this;
  }

  on(
    event: "data" | "error" | "close",
    listener: ((chunk: Buffer) => void) & ((error: Error) => void) & (() => void),
  ): this {
    if (event === "data") this.#onData = listener;
    else if (event === "close") this.#onClose = listener;
    return this;
  }

  write(bytes: Buffer | string): void {
    const sent = Buffer.from(bytes); // the caller may reuse its memory
    this.#link?.toServer(() => this.#connection?.receive(sent));
  }

  destroy(): void {
    this.#isDestroyed = true;
    this.#link?.close();
  }

  cork(): void {}
  uncork(): void {}
  setNoDelay(): void {}

  unref(): this {
    return this;
  }
}
