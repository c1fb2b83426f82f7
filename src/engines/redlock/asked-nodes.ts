/**
 * Tracks the nodes that were asked to vote for one request id, and their outstanding responses. A command that is
 * resent after NOSCRIPT can be overtaken by the release, which would leave an orphaned vote.
 */
import type { RedlockNode } from "./node.ts";

interface Asked {
  unanswered: number;
  whenAnswered: (() => void)[] | undefined;
}

export class AskedNodes {
  readonly #asked = new Map<RedlockNode, Asked>();
  #released = false;

  /** The release has begun, so no further vote may be requested. */
  get released(): boolean {
    return this.#released;
  }

  /** `node` is sent a command that may set the lock. */
  asked(node: RedlockNode): void {
    const asked = this.#asked.get(node);
    if (asked === undefined) this.#asked.set(node, { unanswered: 1, whenAnswered: undefined });
    else asked.unanswered++;
  }

  /** One of those commands has its answer, or failed. */
  answered(node: RedlockNode): void {
    const asked = this.#asked.get(node);
    if (asked === undefined || --asked.unanswered > 0) return;
    const waiting = asked.whenAnswered;
    asked.whenAnswered = undefined;
    if (waiting !== undefined) for (const go of waiting) go();
  }

  /** Returns the nodes that may have voted. */
  release(): RedlockNode[] {
    this.#released = true;
    return [...this.#asked.keys()];
  }

  /** Whether every command to `node` has its answer. */
  isAnswered(node: RedlockNode): boolean {
    return (this.#asked.get(node)?.unanswered ?? 0) === 0;
  }

  /** Calls `go` when every command to `node` has its answer: now, or later. */
  whenAnswered(node: RedlockNode, go: () => void): void {
    const asked = this.#asked.get(node);
    if (asked === undefined || asked.unanswered === 0) go();
    else (asked.whenAnswered ??= []).push(go);
  }
}
