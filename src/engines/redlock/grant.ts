/** A lock that a majority of the nodes hold for one request. */
import { instant } from "../../runtime/clock.ts";
import { BaseGrant } from "../../core/lease/base-grant.ts";
import type { ReleaseRetries } from "../../core/lease/release-retries.ts";
import type { Removals } from "../../core/lease/removals.ts";
import type { Grant, Lease } from "../../core/contract/engine.ts";
import { EngineUnavailableError, LockLostError } from "../../runtime/errors.ts";
import { remainingMs, renewedLease } from "../../core/contract/lease.ts";
import { AskedNodes } from "./asked-nodes.ts";
import { handedOverId, transfer, type TransferResult } from "./hand-over.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RenewalResult, Renewals } from "./renew.ts";
import { releaseVotes } from "./release.ts";
import { checkTtl, nodeLeaseMs } from "./options.ts";
import { ReconnectAllowance } from "./reconnect-allowance.ts";

export interface GrantParts {
  readonly group: NodeGroup;
  readonly releases: ReleaseRetries;
  readonly renewals: Renewals;
  /** The releases that a majority has not confirmed yet. */
  readonly releasing: Removals;
  /** Called when the grant ends. */
  forget(grant: RedlockGrant): void;
}

export interface WonAttempt {
  readonly name: string;
  readonly requestId: string;
  readonly client: string;
  readonly leaseMs: number;
  readonly token: bigint;
  readonly lease: Lease;
  readonly askedNodes: AskedNodes;
  /** Nodes whose votes have arrived, by index; late ones are still added. */
  readonly voters: ReadonlySet<number>;
  /** The request had to wait, or votes were split: others want the lock. */
  readonly contended: boolean;
}

export class RedlockGrant extends BaseGrant implements Grant {
  readonly #parts: GrantParts;
  readonly #won: WonAttempt;
  #lease: Lease;
  #ttlMs: number;
  /** Nodes whose votes arrived while the lease was running. */
  #voters: ReadonlySet<number>;
  /** Nodes that have missed a renewal, and so may have lost and restored the lock. */
  readonly #unsure = new Set<number>();
  /** When the leases on the nodes expire, if every renewal has reached them. Monotonic. */
  #takenUntilMs: number;
  #verifications = 0;

  constructor(parts: GrantParts, won: WonAttempt) {
    super(won.name, won.token);
    this.#parts = parts;
    this.#won = won;
    this.#lease = won.lease;
    this.#ttlMs = won.lease.ttlMs;
    this.#takenUntilMs = won.lease.from.monoMs + won.leaseMs;
    this.#voters = new Set(won.voters);
  }

  lease(): Lease {
    return this.#lease;
  }

  override async renew(ttlMs?: number, options?: { readonly isAutomatic?: boolean }): Promise<void> {
    if (ttlMs !== undefined && this.state === "held") checkTtl(ttlMs, this.#parts.group.settings);
    await super.renew(ttlMs, options);
  }

  /** Whether every node that may vote has accepted the token. */
  get isUnanimous(): boolean {
    return this.#parts.group.nodes.every((node) => !node.hasVote || this.#won.voters.has(node.index));
  }

  /** Detects an eviction and restores the lock on nodes that lack it, without extending the lease. Never rejects. */
  async verify(): Promise<void> {
    if (this.state !== "held" || !this.#running()) return;
    const { clock, settings } = this.#parts.group;
    const { from, ttlMs } = this.#lease;
    this.#verifications++;
    const { answers } = await this.#send(nodeLeaseMs(ttlMs, settings) - Math.ceil(clock.monotonicMs() - from.monoMs));
    this.#verifications--;
    this.#noteUnsure(answers);
    if (answers.includes("evicted")) this.lose("evicted");
  }

  release(): Promise<void> {
    if (this.loss !== undefined && this.releasing === undefined) return Promise.resolve();
    this.releasing ??= this.#releaseVotes();
    // After the deadline the caller has nothing to wait for, and the cleanup continues in the background.
    return this.#running() ? this.releasing : Promise.resolve();
  }

  handOver(ttlMs: number): Promise<void> {
    checkTtl(ttlMs, this.#parts.group.settings);
    return this.#handOver(nodeLeaseMs(ttlMs, this.#parts.group.settings));
  }

  async #handOver(leaseMs: number): Promise<void> {
    if (this.state !== "held") throw this.lossError();
    const { group, releases } = this.#parts;
    const { name, requestId: own, client } = this.#won;
    const requestId = handedOverId(this.token);
    const askedNodes = new AskedNodes();
    const pass = (): Promise<TransferResult> =>
      transfer(group, { name, from: own, to: requestId, token: this.token, leaseMs, client, askedNodes });
    // Only nodes that store the lock can transfer it, and nothing restores it in transit.
    const passing = this.isUnanimous ? pass() : this.verify().then(pass);
    // This frees the nodes that missed the transfer. `close` waits for both steps.
    const passed = passing.then(async ({ state }) => {
      // A transfer that is resent after NOSCRIPT must not be overtaken by the release.
      if (state === "passed") await Promise.all(group.nodes.map((node) => askedNodes.allAnswered(node)));
      await this.#releaseVotes();
    });
    this.releasing = releases.release(() => passed, group.clock.monotonicMs() + leaseMs);
    const { state } = await passing;
    if (state === "passed") return;
    const untilMs = group.clock.monotonicMs() + leaseMs;
    void releaseVotes(group, releases, { name, requestId, askedNodes, untilMs, mode: "wake" });
    if (state === "evicted") throw new LockLostError(name, "evicted");
    if (state === "refused") throw new LockLostError(name, "expired");
    throw new EngineUnavailableError(
      `lock ${JSON.stringify(name)} could not be handed over: a majority of the nodes did not confirm`,
    );
  }

  /** The same as `release`, because Redlock has no minimum holds. */
  discard(): Promise<void> {
    return this.release();
  }

  /** Connections may have died since the last renewal. They are replaced immediately, so one retry is enough. */
  protected async sendRenewal(ttlMs: number = this.#ttlMs): Promise<void> {
    const { group } = this.#parts;
    try {
      await this.#renewOnce(ttlMs);
    } catch (error) {
      if (this.loss !== undefined) throw error;
      // A driver may fail its commands before it reports the end of the connection.
      await group.change(1);
      const allowance = new ReconnectAllowance(group);
      while (!group.hasQuorum() && group.mayRecover(allowance) && this.#running()) await group.change(20);
      await this.#renewOnce(ttlMs);
    }
  }

  #send(leaseMs: number): Promise<RenewalResult> {
    const { name, requestId, client, askedNodes } = this.#won;
    return this.#parts.renewals.renew({ name, requestId, leaseMs, client, askedNodes, token: this.token });
  }

  async #renewOnce(ttlMs: number): Promise<void> {
    const { clock, settings } = this.#parts.group;
    if (this.#running()) this.#voters = new Set(this.#won.voters);
    const leaseMs = nodeLeaseMs(ttlMs, settings);
    this.#takenUntilMs = Math.max(this.#takenUntilMs, clock.monotonicMs() + leaseMs);
    const result = await this.#send(leaseMs);
    if (this.releasing !== undefined) return;
    this.#count(result, ttlMs);
    if (this.loss !== undefined) throw this.lossError();
  }

  /** Throws when the nodes that confirmed the lock are no majority, and it may still be tried again. */
  #count({ answers, from }: RenewalResult, ttlMs: number): void {
    const { settings } = this.#parts.group;
    const saying = (word: string): number[] => answers.flatMap((answer, node) => (answer === word ? [node] : []));
    if (saying("evicted").length > 0) {
      this.lose("evicted");
      return;
    }
    const held = saying("held");
    // During the lease, no other request can have held the lock. After it, a node that reports "held" may have lost the
    // lock and restored it, so only the original voters that reported "held" in every round count.
    const neverLost = (node: number): boolean =>
      this.#voters.has(node) && !this.#unsure.has(node) && this.#verifications === 0;
    const confirming = this.#running() ? held : held.filter(neverLost);
    this.#noteUnsure(answers);
    if (confirming.length >= settings.quorum) {
      this.#lease = renewedLease(this.#lease, { from, ttlMs }, instant(this.#parts.group.clock));
      this.#ttlMs = ttlMs;
      return;
    }
    if (saying("lost").length > settings.nodes - settings.quorum) {
      this.lose("expired");
      return;
    }
    const counts = `${held.length} of ${settings.nodes} nodes confirmed the renewal; ${settings.quorum} are required`;
    throw new EngineUnavailableError(`lock ${JSON.stringify(this.name)}: ${counts}`);
  }

  #noteUnsure(answers: RenewalResult["answers"]): void {
    for (const [node, answer] of answers.entries()) if (answer !== "held") this.#unsure.add(node);
  }

  #running(): boolean {
    return remainingMs(this.#lease, instant(this.#parts.group.clock)) > 0;
  }

  protected cleanUpAfterLoss(): void {
    void this.#releaseVotes();
  }

  #releaseVotes(): Promise<void> {
    this.#parts.forget(this);
    const { name, requestId, askedNodes, contended } = this.#won;
    const untilMs = this.#takenUntilMs;
    // The vote of a request that has waited may have cleared the record's mark that others are waiting.
    const mode = contended ? "next" : "wake";
    const { group, releases, releasing } = this.#parts;
    const released = releaseVotes(group, releases, { name, requestId, askedNodes, untilMs, mode });
    releasing.add(name, released);
    return released;
  }
}
