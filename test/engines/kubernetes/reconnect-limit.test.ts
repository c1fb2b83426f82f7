/** The rate of connections to an unreachable API server does not follow the rate of calls. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { test } from "node:test";
import { createCertificate } from "../../../servers/certificate.ts";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { Api } from "../../../src/engines/kubernetes/api.ts";
import { resolveOptions } from "../../../src/engines/kubernetes/options.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { until } from "../../faults/suite/server-faults.ts";
import { longTest } from "../../support/long-test.ts";

/** More than the failures that the limit allows. */
const CALLS = 200;
const MAX_PAUSE_MS = 100;
const LEASE = { kind: "Lease" };

const directory = await temporaryDirectory("reconnect-limit");
const { certificateFile, keyFile, authorityFile } = await createCertificate(directory.path);
const tokenFile = join(directory.path, "token");
writeFileSync(tokenFile, "test");

/** A stub of the API server, and a client whose time passes only when the test advances it. */
async function stage(t) {
  const stub = { connections: 0, refuses: false, isSilent: false, unanswered: [] };
  const server = createServer({ cert: readFileSync(certificateFile), key: readFileSync(keyFile) });
  server.prependListener("connection", (socket) => {
    stub.connections++;
    if (stub.refuses) setImmediate(() => socket.destroy());
  });
  server.on("request", (_, response) => {
    if (stub.isSilent) stub.unanswered.push(response);
    else response.end(JSON.stringify(LEASE));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const clock = new ManualClock();
  const url = `kubernetes://127.0.0.1:${server.address().port}/test?ca=${encodeURIComponent(authorityFile)}`;
  const api = new Api(resolveOptions({ url, tokenFile, clock }));
  t.after(() => {
    api.close();
    server.close().closeAllConnections();
  });
  const read = (signal = new AbortController().signal) => api.call("GET", `${api.leases}/a`, undefined, { signal });
  return { clock, read, stub };
}

test("calls to a server that drops every connection share their attempts, and resume when it is back", async (t) => {
  const { clock, read, stub } = await stage(t);
  async function failCalls(count, intervalMs) {
    for (let call = 0; call < count; call++) {
      const failed = assert.rejects(read(), { code: "ENGINE_UNAVAILABLE", message: /127\.0\.0\.1/ });
      await clock.advance(intervalMs);
      await failed;
    }
  }
  stub.refuses = true;
  // Attempts are more frequent in the first two seconds of an outage.
  await failCalls(CALLS, 10);
  stub.connections = 0;
  await failCalls(CALLS, 10);
  // An attempt is repeated once after a reset.
  const bound = 2 * ((CALLS * 10) / MAX_PAUSE_MS + 1);
  assert.ok(stub.connections > 0 && stub.connections <= bound, `${stub.connections} connections`);

  stub.refuses = false;
  await clock.advance(MAX_PAUSE_MS);
  assert.deepEqual((await read()).object, LEASE);
});

longTest("a reset of many busy connections fails no call", async (t) => {
  const { clock, read, stub } = await stage(t);
  stub.isSilent = true;
  const reads = Promise.all(Array.from({ length: CALLS }, () => read()));
  const haveArrived = (count) => until("the requests have arrived", async () => stub.unanswered.length === count);
  await haveArrived(CALLS);
  const [first, ...others] = stub.unanswered.splice(0);
  first.destroy();
  await haveArrived(1);
  // The limit pauses for a fraction of the time since the first failure.
  await clock.advance(MAX_PAUSE_MS / 2);
  for (const response of others) response.destroy();
  await haveArrived(CALLS);
  for (const response of stub.unanswered) response.end(JSON.stringify(LEASE));
  for (const { object } of await reads) assert.deepEqual(object, LEASE);
});

test("calls that time out do not fail the next one", async (t) => {
  const { clock, read } = await stage(t);
  for (let call = 0; call < CALLS; call++) {
    const failed = assert.rejects(read(AbortSignal.abort()), { code: "ENGINE_UNAVAILABLE" });
    await clock.advance(1);
    await failed;
  }
  const [{ object }] = await Promise.all([read(), clock.advance(1)]);
  assert.deepEqual(object, LEASE);
});
