/** An HTTPS load balancer in front of the API servers, which counts requests and injects faults that TCP cannot express. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { Agent, createServer, request } from "node:https";
import type { Socket } from "node:net";
import { freePort } from "./free-port.ts";
import type { KubernetesCluster } from "./kubernetes.ts";

export interface Gateway {
  readonly port: number;
  /** The ports of the API servers in service. New connections go to each in turn. */
  readonly targets: Set<number>;
  /**
   * Added to the Date header, by API server port. Go reads the clock without libc, so the clock shim cannot move it, and
   * clients see the clock only in this header.
   */
  readonly clockOffsetsMs: Map<number, number>;
  /** The responses of the open watches. */
  readonly watches: Set<ServerResponse>;
  readonly connections: Set<Socket>;
  requests: number;
  /** Called before a request is forwarded. Returns true if it has handled the request. */
  intercept?: ((request: IncomingMessage, response: ServerResponse) => Promise<boolean> | boolean) | undefined;
  /** Responses for which this returns true stay open, but their content is discarded. */
  drops?: ((response: ServerResponse) => boolean) | undefined;
  close(): Promise<void>;
}

export async function startGateway({ certificate, apiServers }: KubernetesCluster): Promise<Gateway> {
  const agent = new Agent({ keepAlive: true, timeout: 30_000, ca: certificate.authority });
  const server = createServer({
    cert: readFileSync(certificate.certificateFile),
    key: readFileSync(certificate.keyFile),
  });
  // The idle timeout of kube-apiserver.
  server.keepAliveTimeout = 90_000;
  const gateway: Gateway = {
    port: await freePort(),
    targets: new Set(apiServers.map(({ port }) => port)),
    clockOffsetsMs: new Map(),
    watches: new Set(),
    connections: new Set(),
    requests: 0,
    async close() {
      for (const socket of gateway.connections) socket.destroy();
      agent.destroy();
      await once(server.close(), "close");
    },
  };
  const routes = new WeakMap<Socket, number>();
  let turn = 0;

  async function forward(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    gateway.requests++;
    if (await gateway.intercept?.(incoming, response)) return;
    const { method, url: path, headers, socket } = incoming;
    const port = routes.get(socket) ?? [...gateway.targets][turn++ % gateway.targets.size];
    if (port === undefined || !gateway.targets.has(port)) {
      socket.destroy();
      return;
    }
    routes.set(socket, port);
    const upstream = request({ host: "127.0.0.1", port, method, path, headers, agent }, (reply) => {
      const date = new Date(Date.parse(reply.headers.date ?? "") + (gateway.clockOffsetsMs.get(port) ?? 0));
      response.writeHead(reply.statusCode ?? 502, { ...reply.headers, date: date.toUTCString() });
      const passes = (): boolean => !response.writableEnded && gateway.drops?.(response) !== true;
      reply.on("data", (chunk: Buffer) => passes() && response.write(chunk));
      reply.on("end", () => passes() && response.end());
      reply.on("error", () => response.destroy());
      if (!path?.includes("watch=")) return;
      if (socket.destroyed) {
        upstream.destroy();
        return;
      }
      response.flushHeaders();
      gateway.watches.add(response);
      response.on("close", () => {
        gateway.watches.delete(response);
        upstream.destroy();
      });
    });
    incoming.pipe(upstream).on("error", () => response.destroy());
  }

  server.on("request", (incoming, response) => void forward(incoming, response));
  server.on("connection", (socket: Socket) => {
    gateway.connections.add(socket);
    socket.on("close", () => gateway.connections.delete(socket));
  });
  await once(server.listen(gateway.port, "127.0.0.1"), "listening");
  return gateway;
}
