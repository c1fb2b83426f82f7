/** As much of ZooKeeper's protocol as the probe needs to set the data of the root node. */
import { connect, type Socket } from "node:net";
import type { Writer } from "./writers.ts";

/** An abandoned session must expire before the suite looks for leftovers. */
const SESSION_TIMEOUT_MS = 4_000;
const [SET_DATA, AUTH, CLOSE_SESSION] = [5, 100, -11];
const AUTH_XID = -4;
const ANY_VERSION = -1;
/** In a reply, the error code follows the xid and the zxid. */
const ERROR_OFFSET = 12;

export async function zookeeperWriter({ hostname, port, username, password }: URL): Promise<Writer> {
  const socket = connect({ host: hostname, port: Number(port), noDelay: true });
  socket.on("error", () => {});
  const replies = frames(socket);
  const send = async (...fields: Buffer[]): Promise<Buffer> => {
    socket.write(sized(Buffer.concat(fields)));
    const reply = await replies.next();
    if (reply.done) throw new Error("the connection is closed");
    return reply.value;
  };
  const [protocolVersion, lastZxid, sessionId] = [int(0), Buffer.alloc(8), Buffer.alloc(8)];
  await send(protocolVersion, lastZxid, int(SESSION_TIMEOUT_MS), sessionId, sized(Buffer.alloc(16)));
  await send(int(AUTH_XID), int(AUTH), int(0), sized("digest"), sized(`${username}:${password}`));
  let xid = 0;
  return {
    async write() {
      const reply = await send(int(++xid), int(SET_DATA), sized("/"), sized("probe"), int(ANY_VERSION));
      const code = reply.readInt32BE(ERROR_OFFSET);
      if (code !== 0) throw new Error(`ZooKeeper error ${code}`);
    },
    close: () => send(int(++xid), int(CLOSE_SESSION)).finally(() => socket.destroy()),
  };
}

async function* frames(socket: Socket): AsyncGenerator<Buffer, void> {
  let received = Buffer.alloc(0);
  for await (const chunk of socket) {
    received = Buffer.concat([received, chunk]);
    while (received.length >= 4 && received.length >= 4 + received.readInt32BE()) {
      const end = 4 + received.readInt32BE();
      yield received.subarray(4, end);
      received = received.subarray(end);
    }
  }
}

function int(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

function sized(content: Buffer | string): Buffer {
  return Buffer.concat([int(Buffer.byteLength(content)), Buffer.from(content)]);
}
