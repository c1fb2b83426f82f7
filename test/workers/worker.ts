/** A Cloudflare Worker with one lock manager per request. All requests share this module, and so the library's modules. */
import { connect, singleFlight } from "holdfast";
import { fencedTransaction, sqlFence } from "holdfast/fence";
import { Client } from "pg";

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const holders = new Set();
const cache = new Map();

const OPERATIONS = {
  hold: (locks, { name, holdMs, ...options }) =>
    locks.request(name, options, async (lock) => {
      if (holders.has(name)) throw new Error("two holders");
      holders.add(name);
      await sleep(holdMs);
      holders.delete(name);
      return String(lock.token);
    }),
  /** Leaves the release to `close`. */
  acquire: async (locks, { name, ...options }) => String((await locks.acquire(name, options)).token),
  load: (locks, { name }) =>
    singleFlight(locks, name, {
      read: () => cache.get(name),
      load: async ({ token }) => {
        await sleep(200);
        return cache.set(name, String(token)).get(name);
      },
    }),
  async increment(locks, { name, database }) {
    const client = new Client(database);
    await client.connect();
    const transaction = async (body) => {
      await client.query("BEGIN");
      const result = await body(client);
      await client.query("COMMIT");
      return result;
    };
    const options = { fence: sqlFence("postgres"), transaction, query: (tx, text, values) => tx.query(text, values) };
    try {
      return await fencedTransaction(locks, name, options, async (tx) => {
        const n = (await tx.query("SELECT n FROM counter WHERE name = $1", [name])).rows[0].n + 1;
        await tx.query("UPDATE counter SET n = $2 WHERE name = $1", [name, n]);
        return n;
      });
    } finally {
      await client.end();
    }
  },
};

export default {
  async fetch(request) {
    if (request.method !== "POST") return new Response("ready");
    const { url, operation, abandon = false, ...input } = await request.json();
    try {
      const locks = await connect(url);
      const outcome = await OPERATIONS[operation](locks, input).then(
        (result) => ({ result }),
        (error) => ({ error: error.code ?? error.stack }),
      );
      if (!abandon) await locks.close();
      return Response.json(outcome);
    } catch (error) {
      return Response.json({ error: `${error.stack}\n${error.cause?.stack}` });
    }
  },
};
