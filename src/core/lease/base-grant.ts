/** What grants with a lease of their own share: one renewal at a time, one loss and one release. */
import { LockLostError, type LossReason } from "../../runtime/errors.ts";

type LossListener = (reason: LossReason, detail?: string) => void;

export abstract class BaseGrant {
  readonly name: string;
  readonly token: bigint;
  /** Set when the release or the transfer begins. */
  protected releasing: Promise<void> | undefined;
  protected loss: { readonly reason: LossReason; readonly detail: string | undefined } | undefined;
  #renewing: Promise<void> | undefined;
  #lossListener: LossListener | undefined;

  constructor(name: string, token: bigint) {
    this.name = name;
    this.token = token;
  }

  /** A grant can be released after a loss, and is then still `lost`. */
  get state(): "held" | "lost" | "released" {
    if (this.loss !== undefined) return "lost";
    return this.releasing === undefined ? "held" : "released";
  }

  async renew(ttlMs?: number, options?: { readonly isAutomatic?: boolean }): Promise<void> {
    if (this.state !== "held") throw this.lossError();
    // The response to a renewal in flight may predate an eviction.
    if (this.#renewing !== undefined && options?.isAutomatic !== true) await this.#renewing.catch(() => {});
    // The calls that have waited share the next renewal, unless they set a length.
    if (ttlMs !== undefined) {
      while (this.#renewing !== undefined) await this.#renewing.catch(() => {});
    }
    if (this.loss !== undefined) throw this.lossError();
    // As for a renewal in flight, a release in the meantime is not a loss.
    if (this.releasing !== undefined) return;
    this.#renewing ??= this.sendRenewal(ttlMs).finally(() => (this.#renewing = undefined));
    await this.#renewing;
  }

  onLoss(listener: LossListener): void {
    this.#lossListener = listener;
    if (this.loss !== undefined) listener(this.loss.reason, this.loss.detail);
  }

  /** Without `ttlMs`, the lease keeps its length. */
  protected abstract sendRenewal(ttlMs: number | undefined): Promise<void>;

  /** Runs before the holder is notified. */
  protected abstract cleanUpAfterLoss(): void;

  /** Has no effect unless the grant is held. */
  protected lose(reason: LossReason, detail?: string): void {
    if (this.state !== "held") return;
    this.loss = { reason, detail };
    this.cleanUpAfterLoss();
    this.#lossListener?.(reason, detail);
  }

  protected lossError(): LockLostError {
    return new LockLostError(this.name, this.loss?.reason ?? "closed", undefined, this.loss?.detail);
  }
}
