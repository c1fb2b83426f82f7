/**
 * Two containers on one kernel, with separate network, mount and PID namespaces and a private /tmp. They share only the
 * lock file's directory. Requires Linux, and root or user namespaces.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { requireFacility } from "../../../servers/facilities.ts";
import { monotonicMs, startProcess, temporaryFolder, type WorkerProcess } from "./workers.ts";

requireFacility("namespaces");

const REPOSITORY = join(import.meta.dirname, "../../..");
/** The mount point of the shared directory in each container. */
const INSIDE = "/mnt/locks.db";
/** The private /tmp is created elsewhere first, so that a repository below /tmp can be mounted into it. */
const ENTER = `
  set -e
  mount --bind "$LOCKS" /mnt
  mount -t tmpfs none /media
  case $REPOSITORY in /tmp/*)
    mkdir -p "/media/\${REPOSITORY#/tmp/}"
    mount --rbind "$REPOSITORY" "/media/\${REPOSITORY#/tmp/}"
  esac
  mount --rbind /media /tmp
  exec "$@"
`;

const asRoot = process.getuid?.() === 0 ? [] : ["--map-root-user"];
const UNSHARE = ["unshare", ...asRoot, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

function startContainer(t: TestContext, folder: string): WorkerProcess {
  return startProcess(t, [...UNSHARE, "sh", "-c", ENTER, "sh"], { LOCKS: folder, REPOSITORY, TMPDIR: "/tmp" });
}

test("incident 65: containers that share only the lock directory detect no false crash, and grant their waiters", async (t) => {
  const folder = temporaryFolder(t);
  const [one, two] = [startContainer(t, folder), startContainer(t, folder)];
  await one.connect(INSIDE);
  await two.connect(INSIDE);
  const first = await one.acquire("x", { ttlMs: 600_000 });
  assert.equal(await two.tryAcquire("x"), null);
  const granted = two.acquire("x", { ttlMs: 600_000 });
  await two.queued();
  assert.equal(await Promise.race([granted.then(() => true), sleep(500).then(() => false)]), false);
  assert.equal((await one.state("x"))?.isHeld, true);
  await one.release("x");
  const second = await granted;
  await two.woken();
  assert.ok(BigInt(second.token) > BigInt(first.token));
});

test("a holder killed in one container is replaced immediately in the other", async (t) => {
  const folder = temporaryFolder(t);
  const [one, two] = [startContainer(t, folder), startContainer(t, folder)];
  await one.connect(INSIDE);
  await two.connect(INSIDE);
  await one.acquire("x", { ttlMs: 600_000 });
  const granted = two.acquire("x", { ttlMs: 600_000 });
  await two.queued();
  one.signal("SIGKILL");
  await granted;
});

test("from another container, a killed supervisor's lock is freed only when its lease expires", async (t) => {
  const folder = temporaryFolder(t);
  const [one, two] = [startContainer(t, folder), startContainer(t, folder)];
  // Its PID namespace ends with it, including the group, but that is invisible from outside.
  await one.connect(INSIDE, await one.tell<number>({ verb: "group" }));
  await two.connect(INSIDE);
  const ttlMs = 3_000;
  const askedAtMs = monotonicMs();
  await one.acquire("x", { ttlMs });
  one.signal("SIGKILL");
  const waitedMs = (await two.acquire("x")).atMs - askedAtMs;
  assert.ok(waitedMs >= ttlMs, `granted after only ${waitedMs} ms`);
});

test("a process outside and one in a container share the locks", async (t) => {
  const folder = temporaryFolder(t);
  const outside = startProcess(t);
  const inside = startContainer(t, folder);
  await outside.connect(join(folder, "locks.db"));
  await inside.connect(INSIDE);
  await outside.acquire("x", { ttlMs: 600_000 });
  assert.equal(await inside.tryAcquire("x"), null);
  const granted = inside.acquire("x", { ttlMs: 600_000 });
  await inside.queued();
  outside.signal("SIGKILL");
  await granted;
});
