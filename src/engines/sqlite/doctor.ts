/**
 * What `holdfast doctor` finds on a lock file. Makes none, and changes no row in one. (SQLite itself copies a log that the last program
 * has left into the file, as at every use.)
 */
import { accessSync, constants, existsSync, realpathSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { DatabaseSync } from "node:sqlite";
import type { Clock } from "../../runtime/clock.ts";
import { examine, judgeRoundTrips, measure, wakeups } from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import { accessProblem } from "./access.ts";
import type { StoreOptions } from "./connection.ts";
import { isInMemory, refuseNetworkFileSystem } from "./file-system.ts";
import { checkPath, isFresh, SCHEMA_VERSION } from "./lock-file.ts";
import { randomId } from "./machine.ts";
import { PresenceFolder } from "./presence.ts";
import { engineError, hasLittleSpace } from "./sqlite-errors.ts";
import { Wakeups } from "./wakeups.ts";

const OTHERS_WRITE = 0o002;
const STICKY = 0o1000;

export function diagnose({ path: given, clock }: StoreOptions): Promise<readonly Finding[]> {
  const path = resolve(given);
  return examine(clock, look(path, clock), (error) => engineError(error, path), "file");
}

async function* look(given: string, clock: Clock): AsyncIterable<Finding> {
  checkPath(given);
  const path = existsSync(given) ? realpathSync(given) : given;
  refuseNetworkFileSystem(dirname(path));
  yield judgeDisk(path);
  const access = judgeAccess(path);
  yield access;
  if (access.verdict === "broken") return;
  if (!existsSync(path)) {
    yield good("file", `${path} is not there yet`, "the first connection makes it");
    return;
  }
  const database = new DatabaseSync(path);
  try {
    database.exec("PRAGMA busy_timeout = 1000");
    yield good("file", isFresh(database, path) ? `${path} is empty` : `${path} has locks of version ${SCHEMA_VERSION}`);
    // Takes the write lock that every lock and release needs, and gives it back.
    yield judgeRoundTrips(await measure(clock, async () => database.exec("BEGIN IMMEDIATE; ROLLBACK")));
  } finally {
    database.close();
  }
  const folder = new PresenceFolder(path);
  if (existsSync(folder.path)) yield await judgeWakeups(folder, clock);
}

function judgeDisk(path: string): Finding {
  const directory = dirname(path);
  if (hasLittleSpace(path)) return broken("disk", `the disk of ${directory} is full`, "make room");
  if (!isInMemory(directory)) return good("disk", `${directory} is on a disk of this machine`);
  return unsafe(
    "disk",
    `${directory} is in memory: when the machine restarts, names kept by minHoldMs (--once, --at-least) are free again`,
    "put the lock file on a disk",
  );
}

function judgeAccess(path: string): Finding {
  const directory = dirname(path);
  const problem = accessProblem(path);
  if (problem !== undefined) return broken("access", problem, "");
  try {
    accessSync(directory, constants.W_OK | constants.X_OK);
  } catch {
    return broken(
      "access",
      `this user may not make files in ${directory}`,
      "let this user write there, or choose another path",
    );
  }
  const { mode } = statSync(directory);
  const file = statSync(path, { throwIfNoEntry: false });
  if ((mode & OTHERS_WRITE) !== 0 && (mode & STICKY) === 0) {
    return unsafe("access", `every user may delete and replace files in ${directory}`, `chmod o-w ${directory}`);
  }
  if (file !== undefined && (file.mode & OTHERS_WRITE) !== 0) {
    return unsafe("access", `every user may take, steal and evict locks in ${path}`, `chmod o-w ${path}`);
  }
  return good("access", "this user may use the file, and not everybody may");
}

/** A message to ourselves, through a socket beside the file. */
async function judgeWakeups(folder: PresenceFolder, clock: Clock): Promise<Finding> {
  let arrived = (): void => {};
  const sockets = new Wakeups(clock, folder, 0, { granted: () => {}, check: () => arrived(), linkEnded: () => {} });
  try {
    const send = async (heard: () => void): Promise<void> => {
      arrived = heard;
      sockets.sendCheck({ peer: 1, socket: await sockets.listen(randomId(clock)) }, "doctor");
    };
    return await wakeups(clock, send, `let this user make sockets in ${folder.path}`);
  } finally {
    sockets.close();
  }
}
