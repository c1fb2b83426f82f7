/**
 * Removes this client's dead sessions from the server. A session whose socket was silently dropped would otherwise keep
 * its connection slot and wake-up locks until `wait_timeout`.
 */
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { ignoreUnlessBroken } from "./errors.ts";
import { supportsSemiSync } from "./semi-sync.ts";
import type { Session } from "./session.ts";
import { NOW } from "./statements.ts";

/** A session that is stuck in a commit cannot be removed. With this many survivors, the client sends no more work. */
const MAX_SURVIVORS = 5;

export class AbandonedSessions {
  /**
   * By marker: a named lock that only that session takes. After a restart or failover its id may belong to another
   * client.
   */
  readonly #abandoned = new Map<string, { readonly id: number | null; isSurvivor: boolean }>();

  /**
   * Marks a new session, and uses it to kill abandoned ones. Sets @connected_us if the session may drop disconnected
   * waiters. Requires working named locks.
   */
  async register(session: Session): Promise<void> {
    const { marker } = session.locks;
    const abandoned = [...this.#abandoned];
    const lookups = abandoned.map(([lock], index) => `, IS_USED_LOCK('${lock}') AS owner${index}`);
    // Each primary of a group has its own named locks.
    const hasOnePrimary = session.variables.get("group_replication_single_primary_mode") !== "OFF";
    const isDirect = `${hasOnePrimary} AND CONNECTION_ID() = ${session.id}`;
    const [row] = await session.query(
      `SET @connected_us = IF(${isDirect}, ${NOW}, NULL);
       SELECT GET_LOCK('${marker}', 0), CONNECTION_ID() AS id, @connected_us AS connected_us${lookups.join("")}`,
    );
    session.detectsDisconnects = row?.["connected_us"] !== null;
    // A proxy has its own connection ids, and manages the server's sessions itself.
    if (Number(row?.["id"]) !== session.id) return;
    const alive = abandoned
      .filter(([, { id }], index) => Number(row?.[`owner${index}`]) === id)
      .map(([, each]) => each);
    for (const [lock, each] of abandoned) if (!alive.includes(each)) this.#abandoned.delete(lock);
    if (alive.filter((each) => each.isSurvivor).length >= MAX_SURVIVORS) {
      throw new EngineUnavailableError(
        "MySQL has not finished earlier commands. Check its disk and semi-synchronous replicas.",
      );
    }
    for (const each of alive) {
      await kill(session, each.id).catch(ignoreUnlessBroken);
      each.isSurvivor = true;
    }
    session.onEnd(() => {
      if (!session.hasQuit) this.#abandoned.set(marker, { id: session.id, isSurvivor: false });
    });
  }
}

/**
 * On MariaDB, KILL ends the wait for a replica for a whole group of commits, which may include those of the
 * application.
 */
async function kill(session: Session, id: number | null): Promise<void> {
  if (session.isMariadb && supportsSemiSync(session)) {
    const isIdle = `id = ${id} AND (command = 'Sleep' OR state = 'User lock')`;
    if ((await session.query(`SELECT 1 FROM information_schema.processlist WHERE ${isIdle}`)).length === 0) return;
  }
  await session.query(`KILL ${id}`);
}
