/** A loopback TCP relay that counts traffic and can forget its open connections, as a NAT gateway does. */
import { once } from "node:events";
import { connect, createServer } from "node:net";

/** Puts a relay in front of each server of `store`. */
export async function startRelay(store) {
  const pairs = new Set();
  const listeners = [];
  const relay = {
    url: store.url,
    isDown: false,
    /** Connections accepted plus chunks received from clients. */
    activity: 0,
    /** Beyond this `activity`, the clients' chunks are discarded. */
    maxActivity: Infinity,
    /** The open sockets of clients. */
    clients: new Set(),
    /** Existing connections answer their next packet with a "reset", or with "silence". New connections work. */
    forget(fate) {
      for (const pair of pairs) pair.fate = fate;
    },
    close() {
      for (const listener of listeners) listener.close();
      for (const { client, server } of pairs) for (const socket of [client, server]) socket.destroy();
    },
  };
  for (const { port } of store.servers) {
    const listener = createServer({ noDelay: true }, (client) => {
      relay.activity++;
      client.on("error", () => {});
      if (relay.isDown) return void client.resetAndDestroy();
      const server = connect({ port, host: "127.0.0.1", noDelay: true }).on("error", () => {});
      const pair = { client, server, fate: undefined };
      pairs.add(pair);
      relay.clients.add(client);
      client.on("close", () => relay.clients.delete(client));
      client.on("data", (bytes) => {
        relay.activity++;
        if (pair.fate === "reset") client.resetAndDestroy();
        else if (pair.fate === undefined && relay.activity <= relay.maxActivity) server.write(bytes);
      });
      server.on("data", (bytes) => pair.fate ?? client.write(bytes));
      client.on("close", () => pair.fate ?? server.end());
      server.on("close", () => pair.fate ?? client.end());
      return undefined;
    }).listen(0, "127.0.0.1");
    await once(listener, "listening");
    listeners.push(listener);
    relay.url = relay.url.replace(`127.0.0.1:${port}`, `127.0.0.1:${listener.address().port}`);
  }
  return relay;
}
