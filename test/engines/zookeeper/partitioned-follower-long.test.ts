/**
 * A partitioned follower keeps answering its clients' pings while the leader expires their sessions. Uses Linux network
 * namespaces, and requires root, `ip` and `nft`.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { text } from "node:stream/consumers";
import { before, test } from "node:test";
import { requireFacility } from "../../../servers/facilities.ts";
import { PRIVATE_NETWORK } from "../../../servers/private-network.ts";
import { requireProgram } from "../../../servers/programs.ts";
import { ensembleZooKeeper } from "../../../servers/zookeeper-installation.ts";

requireFacility("root", "namespaces");

const PROGRAM = `${import.meta.dirname}/partitioned-follower-program.ts`;

interface Times {
  readonly abortedMs: number;
  readonly grantedMs: number;
}

async function cutOff(signal: AbortSignal, ...args: string[]): Promise<Times> {
  const [command = "", ...before] = PRIVATE_NETWORK;
  const child = spawn(command, [...before, process.execPath, PROGRAM, ...args], {
    stdio: ["ignore", "pipe", "pipe"],
    signal,
  });
  const ended = new Promise<unknown>((resolve) => child.once("error", resolve).once("close", resolve));
  const [output, errors, status] = await Promise.all([text(child.stdout), text(child.stderr), ended]);
  assert.equal(status, 0, `the private network or the program in it failed: ${errors}`);
  return JSON.parse(output) as Times;
}

before(async () => {
  // The private network cannot download it.
  await ensembleZooKeeper();
  await requireProgram("ip", { debian: ["iproute2"] });
  await requireProgram("nft", { debian: ["nftables"] });
});

test(
  "incident 59: a holder on a partitioned follower stops before its successor is granted",
  { timeout: 240_000 },
  async (t) => {
    const { abortedMs, grantedMs } = await cutOff(t.signal);
    t.diagnostic(
      `the signal aborted after ${Math.round(abortedMs)} ms, the next was granted after ${Math.round(grantedMs)} ms`,
    );
    assert.ok(abortedMs < grantedMs, `aborted after ${abortedMs} ms, the next granted after ${grantedMs} ms`);
  },
);

/** Shows that the test above can fail. */
test("without syncLimitMs both would hold the lock", { timeout: 240_000 }, async (t) => {
  const { abortedMs, grantedMs } = await cutOff(t.signal, "0");
  t.diagnostic(
    `the signal aborted after ${Math.round(abortedMs)} ms, the next was granted after ${Math.round(grantedMs)} ms`,
  );
  assert.ok(abortedMs > grantedMs, `aborted after ${abortedMs} ms, the next granted after ${grantedMs} ms`);
});
