/** What `holdfast doctor` finds on ZooKeeper. Makes one ephemeral node, which it removes at once, to see whether watches work. */
import { posix } from "node:path";
import { configured, examine, judgeRoundTrips, measure, wakeups } from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { fourLetterWord, type Host, parseConnectionString, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { engineError, hasCode } from "./errors.ts";
import { checkKind, markerPath } from "./root.ts";
import type { SessionSettings } from "./sessions.ts";
import { askSyncLimit, checkSessionTimeout } from "./sync-limit.ts";

const OLDEST = 3.06;
/** Loses data: ZOOKEEPER-4925. */
const UNSAFE = "3.9.3";
const ASK_WITHIN_MS = 2_000;

export function diagnose(settings: SessionSettings): Promise<readonly Finding[]> {
  return examine(settings.clock, look(settings), engineError);
}

async function* look(settings: SessionSettings): AsyncIterable<Finding> {
  const { clock, servers, root, tls, sessionTimeoutMs, connectWithinMs, auth, openSocket } = settings;
  const zk = await ZooKeeper.connect(servers, { sessionTimeoutMs, connectWithinMs, auth, tls, openSocket, clock });
  try {
    yield good("connection", `${zk.server} answers`);
    const ask = (host: Host, word: string): Promise<string> =>
      fourLetterWord(host, word, { tls, withinMs: ASK_WITHIN_MS, clock }).catch(() => "");
    const { hosts } = parseConnectionString(servers);
    const answers = await Promise.all(hosts.map((host) => ask(host, "srvr")));
    yield judgeVersion(answers.join("\n"));
    yield judgeServers(hosts, answers);
    yield await configured("session", () => judgeSession(zk, settings), engineError);
    yield await configured("root", () => judgeRoot(zk, settings), engineError);
    yield await configured("wake-ups", () => judgeWatches(zk, settings), engineError);
    yield judgeRoundTrips(await measure(clock, () => zk.exists(root)), false);
  } finally {
    await zk.close();
  }
}

/** `text`: what the servers say about themselves. The oldest counts. */
function judgeVersion(text: string): Finding {
  const versions = [...text.matchAll(/^Zookeeper version: (\d+)\.(\d+)\.(\d+)/gm)];
  const found = `ZooKeeper ${[...new Set(versions.map(([, ...numbers]) => numbers.join(".")))].join(" and ")}`;
  if (versions.length === 0) return good("version", "the servers do not tell their version", "allow the command srvr");
  if (versions.some(([, major, minor]) => Number(major) + Number(minor) / 100 < OLDEST)) {
    return broken("version", found, "the zookeeper engine needs ZooKeeper 3.6 or newer");
  }
  if (found.includes(UNSAFE)) return unsafe("version", `${found}, which can lose data`, "upgrade to 3.9.4 or newer");
  return good("version", found);
}

function judgeServers(hosts: readonly Host[], answers: readonly string[]): Finding {
  const away = hosts
    .filter((_, index) => /^$|not currently serving/.test(answers[index] ?? ""))
    .map(({ host, port }) => `${host}:${port}`);
  if (away.length > 0) {
    return unsafe(
      "servers",
      `no answer from ${away.join(", ")}: locks may stop with the next loss`,
      "start what is away",
    );
  }
  if (/^Mode: standalone$/m.test(answers.join("\n"))) {
    return unsafe("servers", "one server alone: without it there are no locks", "run an ensemble of three");
  }
  return good(
    "servers",
    `${hosts.length} of an ensemble answer`,
    hosts.length === 1 ? "name all of them in the URL" : "",
  );
}

async function judgeSession(
  zk: ZooKeeper,
  { clock, tls, sessionTimeoutMs, ...given }: SessionSettings,
): Promise<Finding> {
  const limit =
    given.syncLimitMs === undefined ? await askSyncLimit(zk, clock, tls) : { ms: given.syncLimitMs, known: true };
  checkSessionTimeout(zk.sessionTimeoutMs, limit, sessionTimeoutMs);
  const found = `a session lasts ${zk.sessionTimeoutMs} ms, the lease of its locks ${zk.sessionTimeoutMs - limit.ms} ms`;
  if (zk.sessionTimeoutMs === sessionTimeoutMs) return good("session", found);
  const wanted = `${sessionTimeoutMs} ms were asked for, the servers give ${zk.sessionTimeoutMs} ms`;
  return good(
    "session",
    `${found}; ${wanted}`,
    "change minSessionTimeout or maxSessionTimeout there if that is not right",
  );
}

async function judgeRoot(zk: ZooKeeper, settings: SessionSettings): Promise<Finding> {
  const { root, fair } = settings;
  try {
    const { data } = await zk.getData(markerPath(root));
    checkKind(data.toString(), settings);
    return good("root", `${root} has locks with fair: ${fair}`);
  } catch (error) {
    if (!hasCode(error, "NO_NODE")) throw error;
    return good("root", `${root} is not there yet`, "the first connection makes it");
  }
}

/** Makes a node where locks are to be, or in the nearest node above: that needs the rights that locks need. */
async function judgeWatches(zk: ZooKeeper, { clock, root }: SessionSettings): Promise<Finding> {
  let parent = root;
  while (parent !== "/" && (await zk.exists(parent)) === null) parent = posix.dirname(parent);
  const path = `${parent === "/" ? "" : parent}/~doctor-${newRequestId(clock).slice(0, 12)}`;
  return await wakeups(clock, async (arrived) => {
    await zk.exists(path, { watch: arrived });
    await zk.create(path, "", { mode: "ephemeral" });
    await zk.delete(path);
  });
}
