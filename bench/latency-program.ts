/** Reads `PORT DELAY_MS` lines. For each, it prints the port of a loopback relay that adds the delay to every round trip. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";

const SLICE_MS = 0.1;
const never = new Int32Array(new SharedArrayBuffer(4));
const queue: { readonly dueMs: number; readonly to: Socket; readonly bytes: Buffer }[] = [];

/** Node's timers cannot wait for half a millisecond, so this sleeps in short slices and polls the sockets in between. */
function deliver(): void {
  Atomics.wait(never, 0, 0, Math.min(SLICE_MS, (queue[0]?.dueMs ?? 0) - performance.now()));
  for (let next = queue[0]; next !== undefined && next.dueMs <= performance.now(); next = queue[0]) {
    queue.shift();
    next.to.write(next.bytes);
  }
  if (queue.length > 0) setImmediate(deliver);
}

function forward(from: Socket, to: Socket, delayMs: number): void {
  from.on("error", () => {}).on("close", () => to.destroy());
  from.on("data", (bytes: Buffer) => {
    if (queue.push({ dueMs: performance.now() + delayMs, to, bytes }) === 1) setImmediate(deliver);
  });
}

for await (const line of createInterface({ input: process.stdin })) {
  const [port = 0, delayMs = 0] = line.split(" ").map(Number);
  const relay = createServer({ noDelay: true }, (client) => {
    const server = connect({ port, host: "127.0.0.1", noDelay: true });
    forward(client, server, delayMs / 2);
    forward(server, client, delayMs / 2);
  }).listen(0, "127.0.0.1");
  await once(relay, "listening");
  console.log(String((relay.address() as AddressInfo).port));
}
process.exit(0);
