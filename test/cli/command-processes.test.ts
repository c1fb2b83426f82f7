/** Detection of the processes that belong to COMMAND. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { ProcessSession } from "../../src/platform/process-tree.ts";
import { start, stateOf, until } from "./command-line.ts";

requireFacility("linux");

test("a group that contains only zombies is considered gone", async () => {
  // `sleep` does not reap its child, which leads its own group and exits.
  const parent = start("/bin/sh", ["-c", 'setsid sh -c "echo \\$\\$" & exec sleep 60']);
  const leader = await parent.commandPid();
  await until(() => stateOf(leader) === "Z", "the leader is a zombie");
  assert(process.kill(-leader, 0), "the system still lists the group");
  assert(new ProcessSession(leader).haveExited());
  parent.child.kill("SIGKILL");
  await parent.finished;
});

test("a group with a running member is not considered gone", async () => {
  const parent = start("/bin/sh", ["-c", 'setsid sh -c "echo \\$\\$; exec sleep 60" & exec sleep 60']);
  const leader = await parent.commandPid();
  const group = new ProcessSession(leader);
  assert(!group.haveExited());
  group.signal("SIGKILL");
  await until(() => group.haveExited(), "the group is gone");
  parent.child.kill("SIGKILL");
  await parent.finished;
});
