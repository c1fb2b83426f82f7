/** Carries the reports of an engine in the lock thread to the `Progress` of the call in the main thread. */
import type { Client } from "../core/contract/client.ts";
import type { Progress } from "../core/contract/progress.ts";
import type { Pause } from "../core/contract/recovery-gate.ts";
import { fromPlain, type PlainError, toPlain } from "./plain-error.ts";

export type Report =
  | readonly [kind: "sent"]
  | readonly [kind: "queued", holder: Client | undefined]
  | readonly [kind: "failed" | "unavailable", error: PlainError]
  | readonly [kind: "paused", pause: Pause]
  | readonly [kind: "routed", shard: string];

/** The main thread makes this report itself. */
const SENT = JSON.stringify(["sent"]);

/** Engines repeat their reports after every keep-alive, which must not cost a message. */
export class ForwardedProgress implements Progress {
  readonly timesOutAtMs: number | undefined;
  readonly #send: (report: Report) => void;
  #lastReport = SENT;
  #shard: string | undefined;

  constructor(timesOutAtMs: number | undefined, send: (report: Report) => void) {
    this.timesOutAtMs = timesOutAtMs;
    this.#send = send;
  }

  sent(): void {
    this.#forward(["sent"]);
  }

  queued(holder?: Client): void {
    this.#forward(["queued", holder]);
  }

  failed(error: unknown): void {
    this.#forward(["failed", toPlain(error)]);
  }

  unavailable(error: unknown): void {
    this.#forward(["unavailable", toPlain(error)]);
  }

  paused(pause: Pause): void {
    this.#forward(["paused", pause]);
  }

  routed(shard: string): void {
    if (shard !== this.#shard) this.#send(["routed", shard]);
    this.#shard = shard;
  }

  #forward(report: Report): void {
    const text = JSON.stringify(report);
    if (text !== this.#lastReport) this.#send(report);
    this.#lastReport = text;
  }
}

/** Repeats in the main thread the call that produced `report`. `progress` is undefined if no caller waits. */
export function deliverReport(progress: Progress | undefined, [kind, detail]: Report): void {
  if (progress === undefined) return;
  if (kind === "sent") progress.sent();
  else if (kind === "queued") progress.queued(detail);
  else if (kind === "paused") progress.paused(detail);
  else if (kind === "routed") progress.routed(detail);
  else progress[kind](fromPlain(detail));
}
