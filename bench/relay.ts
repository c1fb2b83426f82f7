/** Loopback relays that add latency and count serial round trips. */
import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";

const SLICE_MS = 0.1;
const TIMER_ACCURACY_MS = 2;
const never = new Int32Array(new SharedArrayBuffer(4));

/** All relays of one network share its delay and its counter. */
export class Network {
  /** Added to every round trip, including the one that opens a connection. */
  delayMs: number;
  /** A logical clock: a request belongs to the round trip after the latest reply delivered before it. Concurrent ones count once. */
  roundTrips = 0;
  /** In both directions. */
  bytes = 0;
  readonly #queue: { readonly dueMs: number; readonly arrive: () => void }[] = [];
  #isDelivering = false;

  constructor(delayMs: number) {
    this.delayMs = delayMs;
  }

  /** Resolves to the port of a new relay to `port`. */
  async relay(port: number): Promise<number> {
    const relay = createServer({ noDelay: true }, (client) => this.#accept(client, port)).listen(0, "127.0.0.1");
    await once(relay, "listening");
    return (relay.address() as AddressInfo).port;
  }

  #accept(client: Socket, port: number): void {
    const server = new Socket().setNoDelay();
    const handshake = this.roundTrips + 1;
    let trip = handshake + 1;
    // The client's operating system already reports the connection as open, so what it sends early waits here.
    let early: (() => void)[] | undefined = [];
    const toServer = (arrive: () => void): void => (early ? void early.push(arrive) : this.#send(arrive));
    const open = (): void => {
      for (const arrive of [() => server.connect(port, "127.0.0.1"), ...(early ?? [])]) this.#send(arrive);
      early = undefined;
    };
    this.#send(() => this.#send(open));

    client.on("data", (bytes: Buffer) => {
      this.bytes += bytes.length;
      const request = Math.max(this.roundTrips, handshake) + 1;
      toServer(() => {
        trip = request;
        server.write(bytes);
      });
    });
    server.on("data", (bytes: Buffer) => {
      this.bytes += bytes.length;
      const reply = trip;
      this.#send(() => {
        this.roundTrips = Math.max(this.roundTrips, reply);
        client.write(bytes);
      });
    });
    client.on("error", () => {}).on("close", () => toServer(() => server.destroySoon()));
    server.on("error", () => {}).on("close", () => this.#send(() => client.destroySoon()));
  }

  /** Calls `arrive` after half a round trip. */
  #send(arrive: () => void): void {
    this.#queue.push({ dueMs: performance.now() + this.delayMs / 2, arrive });
    if (this.#isDelivering) return;
    this.#isDelivering = true;
    setImmediate(this.#deliver);
  }

  /** Node's timers cannot wait for half a millisecond, so this sleeps in short slices and polls the sockets in between. */
  readonly #deliver = (): void => {
    const remainingMs = (): number => (this.#queue[0]?.dueMs ?? NaN) - performance.now();
    if (remainingMs() > 2 * TIMER_ACCURACY_MS) return void setTimeout(this.#deliver, remainingMs() - TIMER_ACCURACY_MS);
    Atomics.wait(never, 0, 0, Math.min(SLICE_MS, remainingMs()));
    while (remainingMs() <= 0) this.#queue.shift()?.arrive();
    this.#isDelivering = this.#queue.length > 0;
    if (this.#isDelivering) setImmediate(this.#deliver);
  };
}
