/** A client that stops reading in the middle of an exchange. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { leaseRequest } from "../store-model.ts";
import { clientOn, database, storeOn } from "./database.ts";

const server = database();
/** The engine's largest batch. */
const BATCH_SIZE = 250;

test("a client that does not read a large answer keeps no row lock", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running);
  const names = Array.from({ length: BATCH_SIZE }, (_, n) => `unread${1_000 + n}`);
  const client = { clientId: "x".repeat(300), host: "here", pid: 1 };
  await Promise.all(names.map((name) => store.request(leaseRequest(name, { client, ttlMs: 600_000 }))));
  const all = (value) => `'{${names.map(() => value).join()}}'`;
  const [ids, ms] = [`'{${names.join()}}'`, all(600_000)];
  const locked = async () => {
    const [row] = await running.query(`SELECT (SELECT count(*) FROM holdfast.requests) AS present,
      (SELECT count(*) FROM (SELECT FROM holdfast.requests FOR UPDATE SKIP LOCKED) AS free) AS unlocked`);
    return [Number(row["present"]), Number(row["unlocked"])];
  };
  for (const call of [
    `request_v1(${ids}, ${ids}, ${all("f")}, ${all(1)}, ${ms}, ${ms}, ${all(0)}, ${all("t")}, ${all("f")}, ${all("x")}, NULL, NULL)`,
    `renew_v2(${ids}, ${ids}, ${ms}, ${ms}, NULL, NULL)`,
  ]) {
    // Without Sync, the server stays where a full socket would stop it: after the answer, and before its own commit.
    const paused = await clientOn(t, running.url);
    const { connection } = paused;
    await new Promise((resolve, reject) => {
      const ignore = () => {};
      const submit = () => {
        connection.parse({ text: `CALL holdfast.${call}` });
        connection.bind({});
        connection.execute({});
        connection.flush();
      };
      paused.query({ submit, handleDataRow: ignore, handleCommandComplete: resolve, handleError: reject });
    });
    assert.deepEqual(await locked(), [2 * BATCH_SIZE, 2 * BATCH_SIZE]);
  }
});
