/** Sets a relay's delay so that a whole round trip, including the relay's own overhead, takes the intended time. */
import { once } from "node:events";
import { connect } from "node:net";
import { size } from "./effort.ts";
import { median } from "./harness.ts";
import { nodeCommand, pin, type Program, startProgram } from "./program.ts";

const PROBES = 150;
const CORRECTIONS = 4;

/** `relay` runs latency-program.ts. Resolves to the median round trip to an echo server afterwards, in milliseconds. */
export async function calibrate(relay: Program, targetMs: number): Promise<number> {
  const echo = startProgram(nodeCommand("latency-program.ts"));
  pin(echo.pid, "server");
  const port = await relay.ask<number>("relay", await echo.ask<number>("echo"));
  const socket = connect({ port, host: "127.0.0.1", noDelay: true });
  const probe = async (): Promise<number> => {
    const samples: number[] = [];
    while (samples.length < size(PROBES)) {
      const startMs = performance.now();
      socket.write("x");
      await once(socket, "data");
      samples.push(performance.now() - startMs);
    }
    return median(samples);
  };
  let delayMs = await relay.ask<number>("delay", targetMs / 2);
  for (let correction = 0; correction < CORRECTIONS; correction++) {
    // Damped, because the overhead is not constant.
    delayMs = await relay.ask<number>("delay", Math.max(0, delayMs + 0.7 * (targetMs - (await probe()))));
  }
  const roundTripMs = await probe();
  socket.destroy();
  echo.stop();
  return roundTripMs;
}
