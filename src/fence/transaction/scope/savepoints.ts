/**
 * A rollback to a savepoint undoes every statement since then, including those of other branches of the callback, which
 * believe that they have succeeded. Such a savepoint is "shared", and its rollback fails the whole transaction.
 */
import { ConfigError } from "../../../runtime/errors.ts";
import { descendFrom, descendsFrom, leave } from "./ancestors.ts";
import type { Fate } from "./fate.ts";

const SAVEPOINT =
  /(?:^\s*|[;\n] *|\*\/ *)(?:(SAVEPOINT)|ROLLBACK(?:\s+\w+)?\s+TO(?:\s+SAVEPOINT)?)\s+["`]?([^\s"`;]+)/i;
const HEARTBEAT = "DO 0";

export class Savepoints {
  readonly #fate: Fate;
  /** The library's nested transactions that are running. A statement belongs to those from which it descends. */
  readonly #nested = new Set<{ isShared: boolean }>();
  /**
   * No async context tells what belongs to a savepoint that the callback manages itself, so it counts as shared if it
   * was set concurrently with another statement.
   */
  readonly #sharedNames = new Set<string>();
  /** The savepoint that the previous statement sets. */
  #previousName: string | undefined;
  #unfinishedStatements = 0;

  constructor(fate: Fate) {
    this.#fate = fate;
  }

  get isNesting(): boolean {
    return this.#nested.size > 0;
  }

  /** `run` calls the library's method for a nested transaction, which rolls back if it rejects. */
  async nest(run: () => unknown): Promise<unknown> {
    const nested = { isShared: this.#markOthers() };
    this.#nested.add(nested);
    try {
      return await descendFrom(nested, run);
    } catch (error) {
      if (nested.isShared) this.#fail();
      throw error;
    } finally {
      this.#nested.delete(nested);
      // One that outlives its parent has lost its savepoint.
      this.#markOthers();
      leave(nested);
    }
  }

  /** Even a SELECT can write or lock, so every statement counts. `response` counts only if it is a promise. */
  noteStatement(sql: string, response: unknown): void {
    if (sql === HEARTBEAT) return;
    this.#markOthers();
    const [, isSet, name] = SAVEPOINT.exec(sql) ?? [];
    const ownName = isSet && name;
    if (this.#unfinishedStatements > 0) {
      for (const each of [this.#previousName, ownName]) if (each !== undefined) this.share(each);
    } else if (ownName !== undefined) this.#sharedNames.delete(ownName);
    this.#previousName = ownName;
    if (name !== undefined && !isSet) this.noteRollback(name);

    if (!(response instanceof Promise)) return;
    this.#unfinishedStatements++;
    const finish = (): number => this.#unfinishedStatements--;
    response.then(finish, finish);
  }

  share(name: string): void {
    this.#sharedNames.add(name);
  }

  /** Takes note that the caller rolls back to the savepoint `name`, or to that of its nested transaction. */
  noteRollback(name = ""): void {
    if (this.#sharedNames.has(name) || [...this.#nested].findLast(descendsFrom)?.isShared === true) this.#fail();
  }

  /** Marks the nested transactions that the caller does not belong to, and returns whether there are any. */
  #markOthers(): boolean {
    const others = [...this.#nested].filter((nested) => !descendsFrom(nested));
    for (const nested of others) nested.isShared = true;
    return others.length > 0;
  }

  #fail(): void {
    const message =
      "the transaction was rolled back, because a savepoint failed while other statements ran concurrently, and its " +
      "rollback may have undone them. Await each savepoint or nested transaction before the next statement.";
    this.#fate.noteEnd("rolled back", new ConfigError(message));
  }
}
