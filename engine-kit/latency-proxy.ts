/** Adds network latency between a client and its servers. */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { pause } from "./expect.ts";

const ADDRESS = /(?<=[/@,])([\w.-]+):(\d+)(?=$|[/?,])/g;

export class LatencyProxy {
  readonly #roundTripMs: number;
  readonly #servers: Server[] = [];
  readonly #sockets: Socket[] = [];

  constructor(roundTripMs: number) {
    this.#roundTripMs = roundTripMs;
  }

  /** Returns `url` with each `host:port` replaced by a local port that forwards to it. */
  async route(url: string): Promise<string> {
    const ports: number[] = [];
    for (const [, host, port] of url.matchAll(ADDRESS)) {
      const server = createServer({ noDelay: true }, (client) => {
        const upstream = connect({ host, port: Number(port), noDelay: true });
        this.#forward(client, upstream);
        this.#forward(upstream, client);
      });
      this.#servers.push(server);
      await once(server.listen(0, "127.0.0.1"), "listening");
      ports.push((server.address() as AddressInfo).port);
    }
    return url.replaceAll(ADDRESS, () => `127.0.0.1:${ports.shift()}`);
  }

  /** Whether any client has connected through the proxy. */
  get wasUsed(): boolean {
    return this.#sockets.length > 0;
  }

  close(): void {
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #forward(from: Socket, to: Socket): void {
    this.#sockets.push(from);
    let previous: Promise<unknown> = Promise.resolve();
    const later = (action: () => unknown): void => {
      previous = Promise.all([previous, pause(this.#roundTripMs / 2)]).then(action);
    };
    from.on("data", (bytes) => later(() => to.write(bytes)));
    from.on("close", () => later(() => to.end()));
    from.on("error", () => {}); // "close" follows.
  }
}
