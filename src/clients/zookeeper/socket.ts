/** Opens the socket of a connection: plain TCP or TLS, IPv4 or IPv6. */
import { connect as connectTcp, type LookupFunction, type Socket } from "node:net";
import { connect as connectTls, type ConnectionOptions } from "node:tls";
import { serverName } from "../../config/tls.ts";
import type { Host } from "./hosts.ts";

/**
 * `true`, or Node's own options for TLS (`ca`, `cert`, `key`, `servername` …). The server's certificate is verified
 * unless `rejectUnauthorized: false` says otherwise.
 */
export type TlsOptions = true | Omit<ConnectionOptions, "host" | "port" | "socket" | "path">;

/** The socket methods that the client uses. */
export interface ClientSocket {
  /** @internal */
  readonly remoteAddress?: string | undefined;
  on(event: "data", listener: (chunk: Buffer) => void): unknown;
  on(event: "error", listener: (error: Error) => void): unknown;
  on(event: "close", listener: () => void): unknown;
  write(bytes: Buffer): unknown;
  cork(): void;
  uncork(): void;
  destroy(): unknown;
}

export type OpenSocket = (host: Host, tls: TlsOptions | undefined, onOpen: () => void) => ClientSocket;

/** Calls `onOpen` once bytes can be sent, for TLS after the handshake. The socket does not keep the process alive. */
export function openSocket(
  server: Host,
  tls: TlsOptions | undefined,
  onOpen: () => void,
  lookup?: LookupFunction,
): Socket {
  const { host, port, address } = server;
  const target = { host: address ?? host, port };
  const socket =
    tls === undefined
      ? connectTcp({ lookup, ...target, noDelay: true }, onOpen)
      : connectTls({ lookup, ...serverName(host), ...(tls === true ? {} : tls), ...target }, onOpen);
  socket.setNoDelay(true);
  return socket.unref();
}
