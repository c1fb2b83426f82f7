/**
 * A `Network` in a process of its own. It answers each line of input with a number:
 *
 * - `relay PORT`: the port of a new relay.
 * - `delay MS`: sets the delay.
 * - `count`: the serial round trips so far.
 * - `echo`: the port of a server that sends back what it receives.
 */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { createInterface } from "node:readline";
import { Network } from "./relay.ts";

const network = new Network(0);
const COMMANDS: Record<string, (argument: number) => number | Promise<number>> = {
  relay: (port) => network.relay(port),
  delay: (ms) => (network.delayMs = ms),
  count: () => network.roundTrips,
  async echo() {
    const server = createServer({ noDelay: true }, (socket) => socket.on("error", () => {}).pipe(socket));
    await once(server.listen(0, "127.0.0.1"), "listening");
    return (server.address() as AddressInfo).port;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command = "", argument] = line.split(" ");
  console.log(String(await COMMANDS[command]?.(Number(argument))));
}
process.exit(0);
