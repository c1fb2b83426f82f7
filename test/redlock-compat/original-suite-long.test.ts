/** The package's own tests over `holdfast/redlock`. docs/migrate/redlock.md says how many pass, and why the others cannot. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { startRedis, type RedisServer } from "../../servers/redis.ts";
import { connect, type LockManager } from "../../src/index.ts";
import { registerVersion4, registerVersion5 } from "./original-suite.ts";

let servers: RedisServer[] = [];
before(async () => {
  servers = await Promise.all(Array.from({ length: 4 }, () => startRedis()));
});

const opened: Promise<LockManager>[] = [];
after(async () => {
  for (const locks of opened) await (await locks).close();
  await Promise.all(servers.map((server) => server.stop()));
});

/** Connects when it is first needed: the suites make their clients before any server runs. */
function sharing(url: () => string): () => Promise<LockManager> {
  let locks: Promise<LockManager> | undefined;
  return () => {
    if (locks === undefined) opened.push((locks = connect(url())));
    return locks;
  };
}
const server = sharing(() => servers[0]?.url ?? "");
const quorum = sharing(
  () =>
    `redlock:${servers
      .slice(1)
      .map(({ url }) => `${url}?bootstrap=true`)
      .join(",")}`,
);

let version5 = 0;
let version4 = { all: 0, run: 0 };

void describe("redlock 5", { concurrency: true }, () => {
  version5 = registerVersion5(server, () => connect("redis://127.0.0.1:1"));
});

void describe("redlock 4", () => {
  version4 = registerVersion4(server, quorum);
});

void test("the page says how many there are", () => {
  const page = readFileSync(join(import.meta.dirname, "../../docs/migrate/redlock.md"), "utf8");
  assert.ok(page.includes(`all ${version5} tests`), `all ${version5} tests`);
  assert.ok(page.includes(`${version4.run} of its ${version4.all}`), `${version4.run} of its ${version4.all}`);
});
