/** Membership on real servers, while some clients have the old node list and others the new one. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { eventually, rejectsWith, within } from "../../../engine-kit/expect.ts";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { REDIS_AUTH, startRedis, type RedisServer } from "../../../servers/redis.ts";
import { redlock, type RedlockOptions } from "../../../src/engines/redlock/index.ts";
import { connect, type LockManager } from "../../../src/index.ts";
import { SETTINGS } from "./deployment.ts";

const [A, B, C, D] = [0, 1, 2, 3];
const BRIEF = { ...SETTINGS, maxTtlMs: 1_500 };
const SOON_MS = 15_000;
const SLOWEST_MACHINE_MS = 60_000;
const MIN_GRANTS = 50;

/**
 * Locks one name repeatedly with all of these clients, and checks mutual exclusion. Runs for several times `maxTtlMs`,
 * and further until `changed` reports the change and there were enough grants.
 */
async function compete(clients: readonly LockManager[], changed: () => Promise<boolean>): Promise<void> {
  let inside = 0;
  let grants = 0;
  let last = 0n;
  const over = new AbortController();
  const take = async (locks: LockManager): Promise<void> => {
    while (!over.signal.aborted) {
      await locks.request("contended", async ({ token }) => {
        assert.equal(++inside, 1, "two holders");
        assert.ok(token > last, `token ${token} after ${last}`);
        last = token;
        grants++;
        await pause(2);
        inside--;
      });
    }
  };
  const watch = async (): Promise<void> => {
    await pause(3 * BRIEF.maxTtlMs);
    await eventually(SLOWEST_MACHINE_MS, "the nodes have changed, and there were enough grants", async () => {
      return grants > MIN_GRANTS && (await changed());
    });
  };
  await Promise.all([watch().finally(() => over.abort()), ...clients.map(take)]);
}

describe("a node is replaced", () => {
  let servers: readonly RedisServer[];
  const managers: LockManager[] = [];
  const warnings: string[] = [];
  const note = ({ message }: Error): void => void warnings.push(message);
  before(async () => {
    process.on("warning", note);
    servers = await Promise.all(Array.from({ length: 4 }, () => startRedis({ durable: true })));
    await (await open([A, B, C], { bootstrap: true })).close();
  });
  after(async () => {
    process.off("warning", note);
    await Promise.all(managers.map((locks) => locks.close()));
    await Promise.all(servers.map((server) => server.stop()));
  });

  const urlOf = (number: number): string => servers[number]?.url ?? "";
  const addressOf = (number: number): string => `127.0.0.1:${servers[number]?.port}`;

  async function open(numbers: readonly number[], options: Partial<RedlockOptions> = {}): Promise<LockManager> {
    const locks = await connect(redlock({ urls: numbers.map(urlOf), ...BRIEF, ...options }), { ttlMs: 1_000 });
    managers.push(locks);
    return locks;
  }

  test("incident 78: a client with another list of nodes is rejected with the correct list", async () => {
    const error = await rejectsWith("CONFIG", open([A, B, D]));
    assert.match(
      error.message,
      new RegExp(`${addressOf(D)} is not one of the nodes .*${addressOf(C)}.*\`replaces\``, "s"),
    );
  });

  test("incident 78: clients with the old and with the new list exclude each other while the node is replaced", async () => {
    const old = await Promise.all([open([A, B, C]), open([A, B, C])]);
    const replaces = [addressOf(C)];
    const renewed = await Promise.all([open([A, B, D], { replaces }), open([A, B, D], { replaces })]);
    const replaced = `${addressOf(C)} was replaced by ${addressOf(D)}`;
    await compete([...old, ...renewed], async () => warnings.some((text) => text.includes(replaced)));
  });

  test("the new node votes, so another may fail, and the old one has no vote when it returns", async () => {
    const [old, renewed] = await Promise.all([open([A, B, C]), open([A, B, D])]);
    await servers[C]?.restart();
    await servers[A]?.kill();
    const lock = await within(SOON_MS, "a lock on B and D", renewed.acquire("on B and D"));
    const error = await rejectsWith("ENGINE_UNAVAILABLE", old.tryAcquire("on B and D"));
    assert.match(error.message, new RegExp(`${addressOf(C)} was replaced`));
    await lock.release();
    await servers[A]?.restart();
    // It has its data but is not declared durable, so it votes only after the quarantine.
    await eventually(SOON_MS, "the old client has A and B again", async () => {
      // Only a client that knows a majority can admit A, and only while it is in use.
      await renewed.query();
      const again = await old.tryAcquire("on A and B").catch(() => null);
      await again?.release();
      return again !== null;
    });
  });
});

test("an address moves to another server while old clients are still connected to the former one", async (t) => {
  const [a, b, former, next] = await Promise.all([startRedis(), startRedis(), startRedis(), startRedis()]);
  // Like a DNS name that is moved to another server.
  const movable = await startFaultProxy(former.port);
  const urls = [a.url, b.url, `redis://${REDIS_AUTH}127.0.0.1:${movable.port}`];
  const managers: LockManager[] = [];
  const open = async (options: Partial<RedlockOptions> = {}): Promise<LockManager> => {
    const locks = await connect(redlock({ urls, ...BRIEF, ...options }), { ttlMs: 1_000 });
    managers.push(locks);
    return locks;
  };
  t.after(async () => {
    await Promise.all(managers.map((locks) => locks.close()));
    await movable.close();
    await Promise.all([a, b, former, next].map((server) => server.stop()));
  });
  const old = [await open({ bootstrap: true }), await open()];
  movable.moveTo(next.port);
  const renewed = [await open(), await open()];
  await compete([...old, ...renewed], async () => {
    const [key] = (await next.command("HMGET", "holdfast:redlock:node", "key")) as [string | null];
    return key !== null; // the new server has its vote
  });
});
