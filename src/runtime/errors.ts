/** The library's errors. Programs should test `code`; messages may change. */
import { jsonFields } from "./json.ts";
import { redact, revealsSecret } from "./secrets.ts";

export type ErrorCode =
  | "LOCK_TIMEOUT"
  | "LOCK_LOST"
  | "DEADLOCK"
  | "STALE_TOKEN"
  | "STALE_SNAPSHOT"
  | "MISSED_TICK"
  | "ENGINE_UNAVAILABLE"
  | "CONFIG"
  | "CLOSED"
  | "NOT_SUPPORTED";

/** Why a lock was lost. */
export type LossReason =
  | "expired"
  | "stolen"
  | "evicted"
  | "session"
  | "deleted"
  | "max-hold"
  | "enclosing-lost"
  | "handed-over"
  | "closing"
  | "closed";

/**
 * A process can contain several copies of the library: ESM and CommonJS, or the CLI's bundle and a third-party engine.
 */
const brands = new Map<unknown, symbol>();

function brand(errorClass: { readonly prototype: object }, name: string): void {
  const symbol = Symbol.for(`holdfast.${name}`);
  brands.set(errorClass, symbol);
  Object.defineProperty(errorClass.prototype, symbol, { value: true });
}

/** The base class of Holdfast's errors. `JSON.stringify` writes the message and the fields, with tokens as strings. */
export class HoldfastError extends Error {
  override readonly name: string = "HoldfastError";
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: string, options?: ErrorOptions) {
    super(redact(message), revealsSecret(options?.cause) ? undefined : options);
    this.code = code;
  }

  /** Also recognizes the errors of another copy of the library. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    const symbol = brands.get(this);
    if (symbol === undefined) return Function.prototype[Symbol.hasInstance].call(this, value);
    return typeof value === "object" && value !== null && symbol in value;
  }

  toJSON(): object {
    const { cause, ...fields } = jsonFields(this);
    return { ...fields, message: this.message, cause: primitiveFields(cause) };
  }
}

/** A cause can be anything that a callback threw, including a circular object. */
function primitiveFields(cause: unknown): unknown {
  if (typeof cause !== "object" || cause === null) return cause;
  return Object.fromEntries(Object.entries(jsonFields(cause)).filter(([, field]) => typeof field !== "object"));
}

/**
 * Escapes control characters. Names and labels come from other clients, and must not forge log lines or control a
 * terminal.
 */
export function printable(text: string): string {
  // Secrets first: an escaped one would no longer match.
  return redact(text).replaceAll(
    /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** Identifies a holder in logs and messages. */
export interface LockHolder {
  /** The `label` of its request; by default host and pid, "web-1:4711". */
  readonly label: string;
  readonly host: string;
  readonly pid: number;
}

/**
 * Returns "billing (web-1:4711)", or only the label if that is a host and a pid already, as by default and in
 * `holdfast run`. The result must be passed through `printable`.
 */
export function describeHolder({ label, host, pid }: LockHolder): string {
  return label.replace(/:\d+$/, ":") === `${host}:` ? label : `${label} (${host}:${pid})`;
}

/** One step of a deadlock. The next member of the cycle holds the lock that this one waits for. */
export interface DeadlockMember extends LockHolder {
  /** The name of the lock that it holds. */
  readonly holds: string;
  /** The fencing token of that lock. */
  readonly token: bigint;
  /** The name of the lock that it waits for. */
  readonly waitsFor: string;
}

const MAX_DESCRIBED_MEMBERS = 20;

/** The result must be passed through `printable`. */
export function describeCycle(cycle: readonly DeadlockMember[]): string {
  const steps = cycle
    .slice(0, MAX_DESCRIBED_MEMBERS)
    .map(
      ({ label, holds, waitsFor }) =>
        `${label} holds ${JSON.stringify(holds)} and waits for ${JSON.stringify(waitsFor)}`,
    );
  if (cycle.length > steps.length) steps.push(`and ${cycle.length - steps.length} more`);
  return `deadlock: ${steps.join("; ")}`;
}

/** The reason for a timeout without any response, which would otherwise look like contention. */
export const NOT_ANSWERED = "the store has not answered";

/** The lock was not granted within `waitMs`. The request is withdrawn. */
export class LockTimeoutError extends HoldfastError {
  override readonly name: string = "TimeoutError";
  readonly lockName: string;
  /** One of the holders, if the store reported any. */
  readonly holder: LockHolder | undefined;
  /** Present if the request was part of a deadlock. It starts with the caller. */
  declare readonly cycle?: readonly DeadlockMember[];

  /** `reason` explains a timeout that no holder caused. */
  constructor(
    lockName: string,
    waitMs: number,
    holder?: LockHolder,
    reason?: string,
    cycle?: readonly DeadlockMember[],
  ) {
    const why = cycle ? describeCycle(cycle) : (reason ?? (holder && `held by ${describeHolder(holder)}`));
    const text = `lock ${JSON.stringify(lockName)} was not granted within ${waitMs} ms`;
    super("LOCK_TIMEOUT", printable(why === undefined ? text : `${text}: ${why}`));
    this.lockName = lockName;
    this.holder = holder;
    if (cycle !== undefined) this.cycle = cycle;
  }
}

/** A request was withdrawn to end a deadlock. Release the enclosing locks before retrying. */
export class DeadlockError extends HoldfastError {
  override readonly name: string = "DeadlockError";
  readonly lockName: string;
  /** Starts with the caller. */
  readonly cycle: readonly DeadlockMember[];

  constructor(lockName: string, cycle: readonly DeadlockMember[]) {
    super(
      "DEADLOCK",
      printable(`the request for lock ${JSON.stringify(lockName)} was rejected to end a ${describeCycle(cycle)}`),
    );
    this.lockName = lockName;
    this.cycle = cycle;
  }
}

const LOSS_TEXT: Record<LossReason, string> = {
  expired: "its lease expired before a renewal was confirmed",
  stolen: "another request stole it",
  evicted: "it was evicted",
  session: "the session with the server ended",
  deleted: "the lock file was deleted or replaced, or became inaccessible",
  "max-hold": "it was held for maxHoldMs",
  "enclosing-lost": "the lock in whose callback it was requested was lost",
  "handed-over": "its holder called handOver()",
  closing: "its lock manager is closing, and the time to finish (finishMs) is running out",
  closed: "its lock manager was closed",
};

export const LOSS_REASONS: readonly LossReason[] = Object.keys(LOSS_TEXT) as LossReason[];

/** The lock was lost before it was released, and another client may hold it. See `reason`. */
export class LockLostError extends HoldfastError {
  override readonly name: string = "LockLostError";
  readonly lockName: string;
  readonly reason: LossReason;

  /** `detail` replaces the standard description of `reason` in the message. */
  constructor(lockName: string, reason: LossReason, options?: ErrorOptions, detail?: string) {
    super("LOCK_LOST", printable(`lock ${JSON.stringify(lockName)} was lost: ${detail ?? LOSS_TEXT[reason]}`), options);
    this.lockName = lockName;
    this.reason = reason;
  }
}

/** A fence rejected a stale holder, because it has seen a higher token. */
export class StaleTokenError extends HoldfastError {
  override readonly name: string = "StaleTokenError";
  /** The protected resource. */
  readonly resource: string;
  readonly token: bigint;
  /** The highest token that the fence has seen, if it reported one. */
  readonly seen: bigint | undefined;

  constructor(resource: string, token: bigint, seen?: bigint, options?: ErrorOptions) {
    const later = seen === undefined ? "it has seen a higher token" : `it has already seen token ${seen}`;
    super("STALE_TOKEN", printable(`${JSON.stringify(resource)} refuses token ${token}: ${later}`), options);
    this.resource = resource;
    this.token = token;
    this.seen = seen;
  }
}

/** `scheduleJob` passes this to `onError` for a tick that did not run, or for a series of them. */
export class MissedTickError extends HoldfastError {
  override readonly name: string = "MissedTickError";
  /** The key of the first missed tick. */
  readonly first: string;
  /** The key of the last one, which equals `first` for a single tick. */
  readonly last: string;

  constructor(message: string, first: string, last: string) {
    super("MISSED_TICK", message);
    this.first = first;
    this.last = last;
  }
}

/** The store is unreachable or did not respond in time. The operation may or may not have taken effect. */
export class EngineUnavailableError extends HoldfastError {
  override readonly name: string = "EngineUnavailableError";

  constructor(message: string, options?: ErrorOptions) {
    super("ENGINE_UNAVAILABLE", message, options);
  }
}

/** An option, the URL or a server setting is invalid. Retrying does not help. */
export class ConfigError extends HoldfastError {
  override readonly name: string = "ConfigError";

  constructor(message: string, options?: ErrorOptions) {
    super("CONFIG", message, options);
  }
}

/** The lock manager was closed. */
export class ClosedError extends HoldfastError {
  override readonly name: string = "ClosedError";

  constructor(message = "this lock manager is closed") {
    super("CLOSED", message);
  }
}

/** The engine lacks the feature (see `traits`), or the options cannot be combined. */
export class NotSupportedError extends HoldfastError {
  override readonly name: string = "NotSupportedError";

  constructor(message: string) {
    super("NOT_SUPPORTED", message);
  }
}

brand(HoldfastError, "HoldfastError");
brand(LockTimeoutError, "LockTimeoutError");
brand(DeadlockError, "DeadlockError");
brand(LockLostError, "LockLostError");
brand(StaleTokenError, "StaleTokenError");
brand(MissedTickError, "MissedTickError");
brand(EngineUnavailableError, "EngineUnavailableError");
brand(ConfigError, "ConfigError");
brand(ClosedError, "ClosedError");
brand(NotSupportedError, "NotSupportedError");
