/** A host for fleet-long.test.ts. The parent is its scheduler, and tells it what its clock reads at each tick. */
import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../src/index.ts";

const [url, log] = process.argv.slice(2);
const locks = await connect(url, { ttlMs: 2_000 });

async function tick({ name, n, options, jitterMs, fault }) {
  await sleep(jitterMs);
  return await locks.oncePer(name, options, async () => {
    const outcome = readFileSync(log, "utf8").includes(`start ${n}\n`) ? "ok" : fault;
    appendFileSync(log, `start ${n}\n`);
    await sleep(5);
    appendFileSync(log, `${outcome} ${n}\n`);
    if (outcome === "kill") process.kill(process.pid, "SIGKILL");
    if (outcome === "fail") throw new Error("failed");
  });
}

process.on("message", (message) => {
  tick(message).then(
    ({ status }) => process.send(status),
    (error) => process.send(error.message),
  );
});
process.send("ready");
