/** Detects ZooKeeper members whose trees differ after the same transaction, which no client can cause. */
import type { ZooKeeperServer } from "../../../../servers/zookeeper.ts";

const POLL_INTERVAL_MS = 2_000;
const NOT_COMPARED = "the servers were never compared: fewer than two members reported digests";

/** Reports the first divergence only, because it persists. Polling is necessary, since a later fault may repair it. */
export function watchDivergence(servers: readonly ZooKeeperServer[]): { complaints: readonly string[]; stop(): void } {
  const complaints: string[] = [NOT_COMPARED];
  const compare = async (): Promise<void> => {
    const answers = await Promise.all(servers.map((server) => server.ask("hash").catch(() => "")));
    const reporting = answers.filter((answer) => digestsOf(answer).size > 0);
    if (complaints[0] === NOT_COMPARED && reporting.length > 1) complaints.pop();
    const found = findDivergence(answers);
    if (found !== undefined && complaints.length === 0) complaints.push(found);
  };
  const timer = setInterval(() => void compare(), POLL_INTERVAL_MS).unref();
  return { complaints, stop: () => clearInterval(timer) };
}

/** Compares the members' responses to `hash`, which lists the digest of the tree after every 128th transaction. */
export function findDivergence(answers: readonly string[]): string | undefined {
  const histories = answers.map(digestsOf);
  for (const [index, history] of histories.entries()) {
    for (const [earlier, other] of histories.slice(0, index).entries()) {
      // A member that replays transactions on a newer snapshot records a wrong digest once. A real divergence persists.
      const zxids = [...history.keys()].filter((each) => other.has(each)).slice(-2);
      if (zxids.length === 2 && zxids.every((zxid) => history.get(zxid) !== other.get(zxid)))
        return `the servers diverged: members ${earlier + 1} and ${index + 1} have different trees after transaction 0x${zxids[0]}`;
    }
  }
  return undefined;
}

/** By transaction. The line end excludes a digest that a crash has truncated. */
function digestsOf(answer: string): Map<string | undefined, string | undefined> {
  return new Map(Array.from(answer.matchAll(/^([0-9a-f]+): (-?\d+)\n/gm), ([, zxid, digest]) => [zxid, digest]));
}
