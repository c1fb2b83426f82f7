/**
 * Sequelize numbers the savepoints of each parent from 1, renames a parent after its child, and releases none. If a
 * savepoint was never set or no longer exists, its rollback can therefore reach an earlier one of the same name, and
 * undo writes that have succeeded. Unique names would change what the rollbacks of concurrent savepoints undo.
 */
import { intercept } from "./intercept.ts";

/** The server refuses a rollback to it, as it does to any savepoint that no longer exists. */
const MISSING_NAME = "holdfast_missing";

export interface SequelizeSavepoint {
  name: string;
  finished?: string;
}

interface Entry {
  readonly name: string;
  /** The order in which the savepoints were created. */
  readonly position: number;
}

/** The savepoints that exist in one transaction. */
export class SavepointStack {
  #entries: Entry[] = [];
  #created = 0;

  /** Keeps the rollback of `savepoint` from undoing what preceded it. */
  confine(savepoint: SequelizeSavepoint): void {
    const position = this.#created++;
    let isSet = false;
    intercept(savepoint, "begin", async (proceed) => {
      const entry = { name: savepoint.name, position };
      this.#entries.push(entry);
      try {
        const result = await proceed();
        isSet = true;
        return result;
      } catch (error) {
        this.#entries = this.#entries.filter((each) => each !== entry);
        throw error;
      }
    });
    intercept(savepoint, "rollback", async (proceed) => {
      if (!isSet) return void (savepoint.finished = "rollback");
      // Sequelize refuses to roll back a savepoint that has finished.
      if (savepoint.finished === undefined) this.#noteRollback(savepoint, position);
      return await proceed();
    });
  }

  #noteRollback(savepoint: SequelizeSavepoint, position: number): void {
    const target = this.#entries.findLast(({ name }) => name === savepoint.name);
    if (target === undefined) return;
    if (target.position < position) savepoint.name = MISSING_NAME;
    else this.#entries.length = this.#entries.lastIndexOf(target) + 1;
  }
}
