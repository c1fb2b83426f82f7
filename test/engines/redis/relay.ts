/** A loopback relay whose existing connections can go silent while new ones work, as after a NAT timeout. */
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { REDIS_AUTH } from "../../../servers/redis.ts";

export async function startRelay(t, port) {
  const pairs = new Set();
  let missesScript = false;
  const relay = {
    url: "",
    target: port,
    accepted: 0,
    /** Everything that clients have sent. */
    sent: "",
    /** Ends the next connection to the current target that sends a match, and is then cleared. */
    resetOn: undefined,
    /** If set, it becomes the target at that reset. */
    targetAfterReset: undefined,
    /** May change each chunk from the server in place. */
    editReply: (_data) => {},
    /** The same for each chunk from a client. */
    editCommand: (_data) => {},
    /** Holds back all traffic of the connections whose commands so far match. */
    silence(pattern = /^/) {
      for (const pair of pairs) if (pattern.test(pair.sent)) pair.held ??= [];
    },
    /** The next EVALSHA fails with NOSCRIPT, as when another client loads the script right after it. */
    missNextScript() {
      missesScript = true;
    },
    resume() {
      for (const pair of pairs) {
        for (const [to, data] of pair.held ?? []) to.write(data);
        pair.held = undefined;
      }
    },
    reset() {
      for (const pair of pairs) pair.end();
    },
  };
  const listener = createServer({ noDelay: true }, (near) => {
    const { target } = relay;
    const far = connect({ port: target, host: "127.0.0.1", noDelay: true });
    const end = () => {
      pairs.delete(pair);
      near.destroy();
      far.destroy();
    };
    const pair = { sent: "", held: undefined, end };
    pairs.add(pair);
    relay.accepted++;
    far.on("data", (data) => relay.editReply(data));
    near.on("data", (data) => {
      relay.editCommand(data);
      const command = missesScript ? /evalsha\r\n\$40\r\n/i.exec(data.toString("latin1")) : null;
      if (command !== null) data.write("0".repeat(40), command.index + command[0].length);
      missesScript &&= command === null;
      pair.sent += String(data);
      relay.sent += String(data);
      if (target === relay.target && relay.resetOn?.test(String(data))) {
        relay.resetOn = undefined;
        relay.target = relay.targetAfterReset ?? target;
        end();
      }
    });
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      from
        .on("data", (data) => pair.held?.push([to, data]) ?? to.write(data))
        .on("error", end)
        .on("close", end);
    }
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    relay.reset();
    listener.close();
  });
  relay.url = `redis://${REDIS_AUTH}127.0.0.1:${listener.address().port}`;
  return relay;
}
