/** Runs a generated program, and records what its author could observe. */
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { within } from "../../../engine-kit/expect.ts";
import { fencedTransaction, sqlFence } from "../../../src/fence/index.ts";

const LIMIT_MS = 60_000;
let nextId = 1;

/**
 * Resolves to a trace. Each of its `steps` has the `action`, the times `startedAt` and `endedAt`, `error` if it failed,
 * and `ids` if it wrote rows. A time is a position in the sequence of events.
 */
export async function play(program, subject, database, locks) {
  const firstId = nextId++;
  const name = `order:${firstId}`;
  const trace = { steps: [] };
  const branches = [];
  const { omitted = [] } = subject;
  const proxy = omitted.includes("cut") ? undefined : database.proxy;
  const called = Promise.withResolvers();
  const delays = { later: () => sleep(1), afterwards: () => called.promise };
  let time = 0;

  async function perform(tx, step, lists) {
    const { action } = step;
    const send = async (text) => void (await subject.query(tx, text, []));
    if (action === "all") return await Promise.all(lists.map((list) => track(playAll(tx, list))));
    if (action === "savepoint") {
      function work(inner) {
        const done = playAll(inner, lists[0]);
        void track(done.finally(() => (step.workEndedAt = time++)));
        return done;
      }
      return await (subject.nest?.(tx, work) ?? work(tx));
    }
    if (action === "pause") return await sleep(1);
    // It ends with the call, so that a branch can outlive the transaction within a savepoint.
    if (action === "long pause") return await Promise.race([called.promise, sleep(100)]);
    if (action === "throw") throw new Error("the application gives up");
    if (action === "steal") return await locks.request(name, { steal: true }, () => {});
    if (action === "cut") return proxy?.reset();
    if (action === "deadlock" && database.deadlock) return await database.deadlock(send);
    if (action in database.statements) return await send(database.statements[action]);
    if (action === "assignment") {
      step.ids = [nextId++];
      return await send(assignment(database.dialect, step.ids[0]));
    }
    step.ids = [nextId++, nextId++];
    if (subject[action] !== undefined) return await subject[action](tx, step.ids);
    return await send(`INSERT INTO cart VALUES (${step.ids.join("), (")})`);
  }

  async function record(tx, planned) {
    const action = omitted.includes(planned.action) ? "pause" : planned.action;
    const step = { action, how: planned.how, startedAt: time++ };
    trace.steps.push(step);
    try {
      await perform(tx, step, planned.lists);
    } catch (error) {
      step.error = error;
      throw error;
    } finally {
      step.endedAt = time++;
    }
  }

  function track(promise) {
    branches.push(promise.catch(() => {}));
    return promise;
  }

  async function playAll(tx, list) {
    for (const step of list) {
      const start = () => record(tx, step);
      const done = track(delays[step.how]?.().then(start) ?? start());
      if (step.how === "await") await done;
      if (step.how === "catch") await done.catch(() => {});
    }
  }

  async function callback(tx) {
    try {
      await track(playAll(tx, program.steps));
    } catch (error) {
      trace.thrown = error;
      throw error;
    } finally {
      trace.settledAt = time++;
      // What the callback has started may still reach the transaction in this turn of the event loop.
      void track(nextTurn().then(() => (trace.closedAt = time++)));
      if (program.commit !== "delivered") cutAtCommit(proxy, program.commit, trace);
    }
  }

  const { transaction, query } = subject;
  const options = { fence: sqlFence(database.dialect), transaction, query };
  const forms = {
    "one name": () => fencedTransaction(locks, name, options, callback),
    "several names": () => fencedTransaction(locks, [`customer:${firstId}`, name], options, callback),
    async "held lock"() {
      const lock = await locks.acquire(name);
      // The fence's mark then no longer tells whether the second transaction has committed.
      await fencedTransaction(lock, options, () => {});
      await fencedTransaction(lock, options, callback).finally(() => lock.release());
    },
    adapter: () => transaction(callback),
  };
  const call = forms[program.form]().catch((error) => (trace.error = error));
  await within(LIMIT_MS, "the call", call);
  trace.endedAt = time++;
  called.resolve();
  for (const branch of branches) await within(LIMIT_MS, "a branch of the callback", branch);
  proxy?.set({ mark: undefined, lose: () => false });

  const laterId = nextId++;
  const wasCut = trace.wasCommitCut || trace.steps.some(({ action }) => action === "cut");
  if (wasCut) await within(LIMIT_MS, "the reconnection", reconnect(subject));
  const insertLater = async () => await query(subject.outside, `INSERT INTO cart VALUES (${laterId})`, []);
  await within(
    LIMIT_MS,
    "a statement on the pool",
    insertLater().catch((error) => (trace.poolError = error)),
  );
  const stored = new Set(await database.stored(firstId));
  return { ...trace, isPoolClean: stored.delete(laterId), stored };
}

/** A write with the word SET, like an UPDATE. The guards must not take it for a change of a setting. */
function assignment(dialect, id) {
  if (dialect === "mysql") return `INSERT INTO cart SET id = ${id}`;
  return `INSERT INTO cart VALUES (${id}) ON CONFLICT (id) DO UPDATE SET id = excluded.id`;
}

/** Resets the connection when the next COMMIT is on its way to the server, or its response to the client. */
function cutAtCommit(proxy, when, trace) {
  function cut() {
    trace.wasCommitCut = true;
    proxy.set({ mark: undefined, lose: () => false });
    proxy.reset();
    return true;
  }
  function test(request) {
    if (!/\bcommit\b/i.test(request)) return;
    if (when === "cut before") cut();
    else proxy.set({ lose: cut });
  }
  proxy?.set({ mark: { test } });
}

/** A pool can hand out a connection whose reset it has not noticed yet. */
async function reconnect({ query, outside }) {
  for (;;) {
    await sleep(5);
    try {
      return await query(outside, "SELECT '0' AS epoch, '0' AS token", []);
    } catch {
      continue;
    }
  }
}
