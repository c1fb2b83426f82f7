/** What a row needs from the library of a MySQL transaction, to keep its session alive during streams. */

export interface StreamHooks {
  /** Returns the statements to run immediately before a stream. */
  readonly before: () => readonly string[];
  /** Returns at least one statement to run immediately after it. */
  readonly after: () => readonly string[];
  readonly heartbeat: string;
  /** The statement to run before a COMMIT or ROLLBACK that returns the connection to the pool during the callback. */
  readonly beforeRelease?: string | undefined;
}

export interface HeldSession {
  /** Resolves to a function that removes the hooks, or to undefined for an unknown library. */
  hookStreams(hooks: StreamHooks): Promise<(() => void) | undefined>;
  /** Whether a COMMIT or ROLLBACK returns the connection to the pool, even if the callback still runs. */
  readonly releasesEarly: boolean;
  /** Whether `error` reports a deadlock or a serialization failure. */
  isConflict(error: unknown): boolean;
}
