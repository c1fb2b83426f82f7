/** A MySQL transaction that stops in the middle of a stream, which no heartbeat can pass. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { sql } from "kysely";
import { fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { longRows } from "../support/extent.ts";
import { isLockTimeout } from "./drivers.ts";
import { LIBRARIES } from "./libraries.ts";
import { openClient, timeout } from "./stall-cases.ts";

const STALL_MS = 3_000;
/** More than the buffers of the libraries' streams hold, and less than those of a socket. */
const ROWS =
  "WITH RECURSIVE t AS (SELECT 1 AS n UNION SELECT n + 1 FROM t WHERE n < 600) SELECT REPEAT('x', 200) FROM t";
/** More than a socket's buffers hold. */
const WIDE_ROWS = ROWS.replace("200", "40000");
export const STREAMS = {
  driver: (tx, rows = ROWS) => tx.connection.query(rows).stream(),
  Knex: (tx, rows = ROWS) => tx.raw(rows).stream(),
  Kysely: (tx, rows = ROWS) =>
    tx
      .selectFrom(sql.raw(`(${rows})`).as("r"))
      .selectAll()
      .stream(),
  TypeORM: (tx, rows = ROWS) => tx.queryRunner.stream(rows),
};

export function streamCases(title, url) {
  /** Starts a transaction that stops after the first row, and a second client. */
  async function stopInStream(t, { library = "driver", names = [t.name], method = "query", rows } = {}) {
    const next = await openClient(t, url, "mysql", { stallTimeoutMs: STALL_MS, method });
    const { transaction, query, close } = await LIBRARIES.mysql[library](url, "mysql");
    const held = await next.locks.acquireAll(names);
    for (const name of names) await next.enter(name, 0n);
    const [stopped, resumed] = [Promise.withResolvers(), Promise.withResolvers()];
    const done = fencedTransaction(held, { fence: next.fence, transaction, query }, async (tx) => {
      for await (const _ of await STREAMS[library](tx, rows)) await (stopped.resolve(), resumed.promise);
    });
    const resume = () => (resumed.resolve(), done);
    t.after(() => resume().then(close, close));
    await Promise.race([stopped.promise, done]);
    const options = { fence: next.fence, transaction: next.transaction, query: next.query };
    return { held, resume, locks: next.locks, options };
  }

  describe(`${title}: a holder that stops during a stream`, { concurrency: true, timeout }, () => {
    for (const library of Object.keys(STREAMS)) {
      for (const [size, rows] of Object.entries({ small: ROWS, large: WIDE_ROWS })) {
        test(`of ${library} with a ${size} result is ended by its successor, and then rejects`, async (t) => {
          const { held, resume, locks, options } = await stopInStream(t, { library, rows });
          await held.release();
          await fencedTransaction(locks, t.name, options, () => {});
          await assert.rejects(resume());
        });
      }

      test(`of ${library} leaves no flag in the pooled session`, async (t) => {
        const { held, resume, locks, options } = await stopInStream(t, { library });
        await resume();
        await held.release();
        const query = t.mock.fn(options.query);
        await fencedTransaction(locks, t.name, { ...options, query }, () => {});
        assert.equal(query.mock.calls.filter(({ arguments: [, text] }) => text.includes("IS_USED_LOCK")).length, 1);
      });
    }

    test("has a finite idle timeout, which follows the stall timeout", async (t) => {
      const { locks, transaction, query, pool } = await openClient(t, url, "mysql");
      await pool.query("SET wait_timeout = 1000");
      for (const [stallTimeoutMs, seconds] of [
        [undefined, 180],
        [2_000, 15],
        [100_000, 600],
        [200_000, 1_000],
        [Infinity, 1_000],
      ]) {
        const options = { fence: sqlFence("mysql", { stallTimeoutMs }), transaction, query };
        const read = (tx) => STREAMS.driver(tx, "SELECT @@wait_timeout AS seconds").toArray();
        assert.deepEqual(await fencedTransaction(locks, t.name, options, read), [{ seconds }]);
      }
    });

    for (const library of longRows(Object.keys(STREAMS))) {
      test(`of ${library} is closed by the server if no successor ends it`, async (t) => {
        const { held, resume } = await stopInStream(t, { library });
        const writer = await openClient(t, url, "mysql", { stallTimeoutMs: Infinity });
        await writer.enter(t.name, held.locks[0].token + 1n);
        await assert.rejects(resume());
      });
    }

    test("is ended by a successor on one lock of its set, with prepared statements", async (t) => {
      const { held, resume, locks, options } = await stopInStream(t, { names: ["set a", "set b"], method: "execute" });
      await held.release();
      await fencedTransaction(locks, "set b", options, () => {});
      await assert.rejects(resume());
    });

    test("is not ended by another of its own transactions", async (t) => {
      const { held, resume, options } = await stopInStream(t);
      await Promise.all([fencedTransaction(held, options, () => {}), sleep(1.5 * STALL_MS).then(resume)]);
    });

    test("is not ended by the holder of another lock on the resource", async (t) => {
      const { resume, locks, options } = await stopInStream(t);
      const other = fencedTransaction(locks, "another lock", { ...options, resource: t.name }, () => {});
      await assert.rejects(other, isLockTimeout);
      await resume();
    });

    for (const [who, traits, epoch] of [
      ["a stale holder", { isHeld: () => false }, 0],
      ["a holder of a lower token that has not noticed its loss", { token: 1n }, 0],
      ["a holder of another epoch", {}, 1],
    ] as const) {
      test(`is not ended by ${who}`, async (t) => {
        const { resume, options } = await stopInStream(t);
        const lock = {
          name: t.name,
          token: 2n ** 62n,
          mode: "exclusive",
          isHeld: () => true,
          assertHeld() {},
          ...traits,
        };
        const fence = sqlFence("mysql", { stallTimeoutMs: STALL_MS, epoch });
        await assert.rejects(
          fencedTransaction(lock, { ...options, fence }, () => {}),
          isLockTimeout,
        );
        await resume();
      });
    }
  });
}
