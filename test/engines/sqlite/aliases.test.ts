/** One lock file under two paths: a hard link, or a mount of the file without its directory. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { linkSync, mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { describe, test } from "node:test";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { requireFacility } from "../../../servers/facilities.ts";
import { connect, diagnose } from "../../../src/index.ts";
import { MAIN } from "../../built.ts";

requireFacility("posix");
const REFUSED = /in use under another path.*whole directory/;
const ACCEPT = "?accept=directory";

async function paths() {
  const { path } = await temporaryDirectory("aliases");
  return ["a", "b", "c"].map((name) => {
    mkdirSync(join(path, name));
    return join(path, name, "locks.db");
  });
}

/** Runs a shell line under the lock `x`. With `source`, that file is first mounted at `path`, as a container's would be. */
function run(path, line, source, query = ACCEPT) {
  const command = [process.execPath, MAIN, "run", "x", "--url", `sqlite:${path}${query}`, "-q", "-c", line];
  const user = process.getuid() === 0 ? [] : ["--map-root-user"];
  const mount = 'touch "$2" && mount --bind "$1" "$2" && shift 2 && exec "$@"';
  const [program, ...args] =
    source === undefined ? command : ["unshare", ...user, "--mount", "sh", "-c", mount, "sh", source, path, ...command];
  const child = spawn(program, args);
  const finished = Promise.all([once(child, "exit"), text(child.stderr)]).then(([[code], stderr]) => ({
    code,
    stderr,
  }));
  return { child, finished, started: once(child.stdout, "data") };
}

async function hold(path, source) {
  const { child, finished, started } = run(path, "echo held; cat", source);
  await Promise.race([started, finished.then(({ stderr }) => assert.fail(stderr))]);
  return () => (child.stdin.end(), finished);
}

async function assertRefused(path, source) {
  const { code, stderr } = await run(path, "true", source).finished;
  assert.match(stderr, REFUSED);
  assert.equal(code, 78);
}

describe("by default", { concurrency: true }, () => {
  test("a file with a second hard link is refused under both paths, and stays unchanged", async () => {
    const [a, b] = await paths();
    writeFileSync(a, "");
    linkSync(a, b);
    for (const path of [a, b]) {
      const message = /has another hard link.*whole directory.*accept=directory/;
      await assert.rejects(connect(`sqlite:${path}`), { name: "ConfigError", message });
      assert.deepEqual([statSync(path).size, readdirSync(dirname(path))], [0, ["locks.db"]]);
    }
    await (await connect(`sqlite:${a}`, { accept: ["directory"] })).close();
  });

  test("a file that is mounted without its directory is refused", async () => {
    requireFacility("namespaces");
    const [host, b] = await paths();
    writeFileSync(host, "");
    const { code, stderr } = await run(b, "true", host, "").finished;
    assert.match(`${code} ${stderr}`, /^78 .*is mounted without its directory.*whole directory/);
  });

  test("a relative path is refused only if Next.js has left the directory in which it was started", async () => {
    const [a, b, link] = await paths();
    symlinkSync(dirname(a), link);
    const statusOf = (path, PWD) => {
      const env = { ...process.env, __NEXT_PRIVATE_STANDALONE_CONFIG: "{}", PWD };
      return spawnSync(process.execPath, [MAIN, "ls", "--url", `sqlite:${path}`], { cwd: dirname(a), env }).status;
    };
    const [moved, absolute] = [statusOf("locks.db", dirname(b)), statusOf(a, dirname(b))];
    assert.deepEqual([moved, absolute, statusOf("locks.db", link)], [78, 0, 0]);
  });
});

describe("one file under two paths, with the risk accepted", { concurrency: true }, () => {
  test("a second hard link is refused while the first is in use, and a symbolic link is not", async () => {
    const [a, b, c] = await paths();
    const first = await connect(`sqlite:${a}`);
    linkSync(a, b);
    symlinkSync(a, c);
    await assert.rejects(connect(`sqlite:${b}${ACCEPT}`), { name: "ConfigError", message: REFUSED });
    assert.match((await diagnose(`sqlite:${b}`)).find(({ verdict }) => verdict === "broken").found, REFUSED);
    assert.equal((await diagnose(`sqlite:${a}`)).find(({ subject }) => subject === "directory").verdict, "unsafe");
    assert.equal((await run(c, "true").finished).code, 0);
    const token = await first.request("x", (lock) => lock.token);
    await first.close();
    const second = await connect(`sqlite:${b}${ACCEPT}`);
    assert.ok((await second.request("x", (lock) => lock.token)) > token);
    await second.close();
  });

  test("a container keeps out other containers and the host, although the host has left a log behind", async () => {
    requireFacility("namespaces");
    const [host, b, c] = await paths();
    assert.deepEqual(await run(host, "true").finished, { code: 0, stderr: "" });
    const release = await hold(b, host);
    await Promise.all([assertRefused(host), assertRefused(c, host)]);
    assert.deepEqual(await release(), { code: 0, stderr: "" });
  });

  test("the host takes the file back from a container that has ended, and keeps out the next", async () => {
    requireFacility("namespaces");
    const [host, b] = await paths();
    writeFileSync(host, "");
    assert.equal((await run(b, "true", host).finished).code, 0);
    const release = await hold(host);
    await assertRefused(b, host);
    assert.deepEqual(await release(), { code: 0, stderr: "" });
  });

  test("processes that start together under one of the paths all work", async () => {
    const [a, b] = await paths();
    writeFileSync(a, "");
    linkSync(a, b);
    const results = await Promise.all(Array.from({ length: 4 }, () => run(b, "true").finished));
    assert.deepEqual(
      results.filter(({ code }) => code !== 0),
      [],
    );
  });
});
