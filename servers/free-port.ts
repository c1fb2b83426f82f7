/** Ports for private servers on 127.0.0.1. */
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { createServer } from "node:net";

/**
 * Returns an unused TCP port on 127.0.0.1 that no other test process will receive while this one lives. It is below the ephemeral range, so a
 * server that is killed finds its port free when it restarts.
 */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < 200; attempt++) {
    const port = randomInt(12_000, 32_000);
    if ((await reserve(port)) && (await canListen(port))) return port;
  }
  throw new Error("no free port found on 127.0.0.1 in 200 attempts");
}

/** Holds the UDP port of the same number, which marks the TCP port as taken while its server is starting or down. */
function reserve(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const marker = createSocket("udp4");
    marker.once("error", () => marker.close(() => resolve(false)));
    marker.bind({ address: "127.0.0.1", port, exclusive: true }, () => {
      marker.unref();
      resolve(true);
    });
  });
}

function canListen(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = createServer();
    probe.once("error", () => resolve(false));
    probe.listen({ host: "127.0.0.1", port, exclusive: true }, () => probe.close(() => resolve(true)));
  });
}
