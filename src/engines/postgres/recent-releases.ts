/**
 * The latest releases. The server acknowledges a release before flushing it, so a crash may lose it. Repeating it after the
 * reconnect frees the lock before its lease expires.
 */
import type { Clock } from "../../runtime/clock.ts";

/** Three times the default `wal_writer_delay` is the longest that PostgreSQL leaves a commit unflushed; some room on top. */
const FORGETTABLE_MS = 1_000;

interface Release {
  readonly name: string;
  readonly requestId: string;
  readonly atMs: number;
}

export class RecentReleases {
  readonly #clock: Clock;
  #releases: Release[] = [];
  #first = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(name: string, requestId: string): void {
    const atMs = this.#clock.monotonicMs();
    this.#releases.push({ name, requestId, atMs });
    while ((this.#releases[this.#first]?.atMs ?? atMs) < atMs - FORGETTABLE_MS) this.#first++;
    // Cut off now and then, not each time: that would copy the rest.
    if (this.#first > this.#releases.length / 2 && this.#first > 100) {
      this.#releases = this.#releases.slice(this.#first);
      this.#first = 0;
    }
  }

  takeAll(): readonly Release[] {
    const releases = this.#releases.slice(this.#first);
    this.#releases = [];
    this.#first = 0;
    return releases;
  }
}
