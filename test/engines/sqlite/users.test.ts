/** One lock file for several users of a group. Requires root, to start processes as other users. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { chmodSync, chownSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { requireFacility } from "../../../servers/facilities.ts";
import { startProcess, temporaryFolder, type WorkerProcess } from "./workers.ts";
import { longTest } from "../../support/long-test.ts";

requireFacility("linux", "root");

const GROUP = 54_000;
const [ANN, BOB, EVE] = [54_001, 54_002, 54_003];

/** Like `install -d -m 2770 -g GROUP`. */
function sharedFolder(t: TestContext): string {
  const folder = temporaryFolder(t);
  chownSync(folder, 0, GROUP);
  chmodSync(folder, 0o2770);
  return folder;
}

/** A process of the user `id`, with a private group and the strictest umask. */
function startAs(t: TestContext, id: number, groups: readonly number[] = [GROUP]): WorkerProcess {
  const more = groups.length === 0 ? "--clear-groups" : `--groups=${groups.join(",")}`;
  const user = ["setpriv", `--reuid=${id}`, `--regid=${id}`, more];
  return startProcess(t, [...user, "sh", "-c", 'umask 077; exec "$@"', "sh"]);
}

function permissionsOf(path: string): string {
  const { mode, gid } = statSync(path);
  return `${(mode & 0o7777).toString(8)} ${gid}`;
}

test("incident 97: in a setgid directory, all members of the group share the locks", async (t) => {
  const path = join(sharedFolder(t), "locks.db");
  const [ann, bob, root] = [startAs(t, ANN), startAs(t, BOB), startProcess(t)];
  await ann.connect(path);
  await ann.acquire("x", { ttlMs: 600_000 });
  await bob.connect(path);
  assert.equal(await bob.tryAcquire("x"), null);
  for (const suffix of ["", "-wal", "-shm"]) assert.equal(permissionsOf(path + suffix), `660 ${GROUP}`);
  const presence = `${path}-presence`;
  assert.equal(permissionsOf(presence), `2770 ${GROUP}`);
  for (const name of readdirSync(presence)) assert.equal(permissionsOf(join(presence, name)), `660 ${GROUP}`, name);

  const granted = bob.acquire("x", { ttlMs: 600_000 });
  await bob.queued();
  await ann.release("x");
  await granted;
  await bob.woken();
  // Root's files must not lock the other users out.
  await root.connect(path);
  await root.tell({ verb: "hammer", name: "y", count: 10 });
  const next = ann.acquire("x", { ttlMs: 600_000 });
  await ann.queued();
  bob.signal("SIGKILL");
  await next;
});

longTest("incident 97: a user without access to the lock file is told its owner and the fix", async (t) => {
  const folder = sharedFolder(t);
  const path = join(folder, "locks.db");
  const ann = startAs(t, ANN);
  await ann.connect(path);
  await ann.tell({ verb: "close" });
  // Created before the directory was shared.
  for (const name of readdirSync(folder)) chmodSync(join(folder, name), 0o600);
  const outsider = startAs(t, EVE, []);
  await assert.rejects(startAs(t, BOB).connect(path), {
    code: "CONFIG",
    message: new RegExp(`${path} cannot be used: .* belongs to user ${ANN}.*install -d -m 2770 -g GROUP`),
  });
  chmodSync(folder, 0o2775);
  await assert.rejects(outsider.connect(path), { code: "CONFIG", message: /belongs to user/ });
});

function assertDoctorRefuses(path, message) {
  const cli = [process.execPath, join(import.meta.dirname, "../../../src/cli/main.ts")];
  const asBob = [`--reuid=${BOB}`, `--regid=${BOB}`, `--groups=${GROUP}`];
  const doctor = spawnSync("setpriv", [...asBob, ...cli, "doctor", "--json", "--url", `sqlite:${path}`]);
  assert.match(String(doctor.stdout), message, String(doctor.stderr));
  assert.equal(doctor.status, 69);
}

longTest("an inaccessible presence directory is named by connect and fails the doctor", async (t) => {
  const path = join(sharedFolder(t), "locks.db");
  const ann = startAs(t, ANN);
  await ann.connect(path);
  chmodSync(`${path}-presence`, 0o700);
  const message = new RegExp(`${path}-presence belongs to user ${ANN}`);
  await assert.rejects(startAs(t, BOB).connect(path), { code: "CONFIG", message });
  assertDoctorRefuses(path, message);
});

longTest(
  "a presence directory without execute permission, or a file in its place, is named by connect and the doctor",
  async (t) => {
    const path = join(sharedFolder(t), "locks.db");
    await startAs(t, ANN).connect(path);
    async function assertRefused(message) {
      await assert.rejects(startAs(t, BOB).connect(path), { code: "CONFIG", message });
      assertDoctorRefuses(path, message);
    }
    chmodSync(`${path}-presence`, 0o660);
    await assertRefused(/-presence lacks execute permission/);
    rmSync(`${path}-presence`, { recursive: true });
    writeFileSync(`${path}-presence`, "");
    await assertRefused(/-presence must be a directory/);
  },
);
