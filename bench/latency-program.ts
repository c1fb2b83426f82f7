/**
 * Loopback relays that add latency. It answers each line of input:
 *
 * - `PORT DELAY_MS`: the port of a relay that adds the delay to every round trip.
 * - `count`: the serial round trips through all relays so far. Concurrent ones count once.
 */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";

const SLICE_MS = 0.1;
const never = new Int32Array(new SharedArrayBuffer(4));
const queue: { readonly dueMs: number; readonly to: Socket; readonly bytes: Buffer; readonly trip: number }[] = [];
/** A logical clock: a request belongs to the round trip after the latest reply that was delivered before it. */
let roundTrips = 0;

/** Node's timers cannot wait for half a millisecond, so this sleeps in short slices and polls the sockets in between. */
function deliver(): void {
  Atomics.wait(never, 0, 0, Math.min(SLICE_MS, (queue[0]?.dueMs ?? 0) - performance.now()));
  for (let next = queue[0]; next !== undefined && next.dueMs <= performance.now(); next = queue[0]) {
    queue.shift();
    next.to.write(next.bytes);
    roundTrips = Math.max(roundTrips, next.trip);
  }
  if (queue.length > 0) setImmediate(deliver);
}

/** `completes` returns the round trip that the delivery of a chunk completes. */
function forward(from: Socket, to: Socket, delayMs: number, completes: () => number): void {
  from.on("error", () => {}).on("close", () => to.destroy());
  from.on("data", (bytes: Buffer) => {
    if (queue.push({ dueMs: performance.now() + delayMs, to, bytes, trip: completes() }) === 1) setImmediate(deliver);
  });
}

async function startRelay(port: number, delayMs: number): Promise<number> {
  const relay = createServer({ noDelay: true }, (client) => {
    const server = connect({ port, host: "127.0.0.1", noDelay: true });
    let trip = 0;
    forward(client, server, delayMs / 2, () => {
      trip = roundTrips + 1;
      return 0;
    });
    forward(server, client, delayMs / 2, () => trip);
  }).listen(0, "127.0.0.1");
  await once(relay, "listening");
  return (relay.address() as AddressInfo).port;
}

for await (const line of createInterface({ input: process.stdin })) {
  const [port = 0, delayMs = 0] = line.split(" ").map(Number);
  console.log(String(line === "count" ? roundTrips : await startRelay(port, delayMs)));
}
process.exit(0);
