/** Detects ZooKeeper members whose trees differ after the same transaction, which no client can cause. */
import type { ZooKeeperServer } from "../../../../servers/zookeeper.ts";

const POLL_INTERVAL_MS = 2_000;
const NOT_COMPARED = "the servers were never compared: no two members reported digests for the same transactions";

/** Reports the first divergence only, because it persists. Polling is necessary, since a later fault may repair it. */
export function watchDivergence(servers: readonly ZooKeeperServer[]): { complaints: readonly string[]; stop(): void } {
  const complaints: string[] = [NOT_COMPARED];
  const compare = async (): Promise<void> => {
    const answers = await Promise.all(servers.map((server) => server.ask("hash").catch(() => "")));
    if (complaints[0] === NOT_COMPARED && comparisons(answers).length > 0) complaints.pop();
    const found = findDivergence(answers);
    if (found !== undefined && complaints.length === 0) complaints.push(found);
  };
  const timer = setInterval(() => void compare(), POLL_INTERVAL_MS).unref();
  return { complaints, stop: () => clearInterval(timer) };
}

/** Compares the members' responses to `hash`, which lists the digest of the tree after every 128th transaction. */
export function findDivergence(answers: readonly string[]): string | undefined {
  const found = comparisons(answers).find(({ differs }) => differs);
  return (
    found && `the servers diverged: members ${found.members} have different trees after transaction 0x${found.zxid}`
  );
}

/** One for each pair of members that have two transactions in common. */
function comparisons(answers: readonly string[]): { members: string; zxid: string | undefined; differs: boolean }[] {
  const histories = answers.map(digestsOf);
  return histories.flatMap((history, index) =>
    histories.slice(0, index).flatMap((other, earlier) => {
      // A member that replays transactions on a newer snapshot records a wrong digest once. A real divergence persists.
      const zxids = [...history.keys()].filter((each) => other.has(each)).slice(-2);
      const differs = zxids.every((zxid) => history.get(zxid) !== other.get(zxid));
      return zxids.length === 2 ? [{ members: `${earlier + 1} and ${index + 1}`, zxid: zxids[0], differs }] : [];
    }),
  );
}

/** By transaction. The line end excludes a digest that a crash has truncated. */
function digestsOf(answer: string): Map<string | undefined, string | undefined> {
  return new Map(Array.from(answer.matchAll(/^([0-9a-f]+): (-?\d+)\n/gm), ([, zxid, digest]) => [zxid, digest]));
}
