/** The settings that all clients of a deployment share, and the durations derived from them. */
import type { AcceptedRisks } from "../../config/accept.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { booleanOption, numberOption, type Option, readOptions } from "../../config/option-table.ts";

export interface RedlockSettings {
  /**
   * The longest lease that any client may request, in ms. A restarted node cannot vote for slightly longer than this.
   * All clients must use the same value. Default: 60,000.
   */
  maxTtlMs?: number | undefined;
  /**
   * How long to wait for a slow node once a majority has responded, in ms. A connection that is silent for five times
   * this long (at least 250 ms) is replaced. Default: 50.
   */
  nodeTimeoutMs?: number | undefined;
  /** The timeout for connecting to a node, in ms. Default: 5,000, or five times `nodeTimeoutMs` if that is longer. */
  connectTimeoutMs?: number | undefined;
  /** A node whose clock jumps, or differs from the others, by more than this many ms cannot vote. Default: 250. */
  maxClockSkewMs?: number | undefined;
  /** How long the token counter of an unused name is kept, in ms. Default: one hour. */
  rememberMs?: number | undefined;
  /**
   * Declares that the nodes keep every acknowledged write (`appendonly yes`, `appendfsync always`, no restored
   * backups). A node that restarts with its data then votes immediately. Default: false.
   */
  durableNodes?: boolean | undefined;
  /**
   * Declares that no lock is held, so that new nodes vote immediately. It applies only while connecting. Use it for the
   * first start and in tests, and remove it afterwards. Default: false.
   */
  bootstrap?: boolean | undefined;
  /** The addresses (`host:port`) of former nodes that the new nodes in this list replace. Default: none. */
  replaces?: readonly string[] | undefined;
  /** False lets a node vote immediately after losing its data, which is unsafe. Default: true. */
  restartGuard?: boolean | undefined;
  /** False lets a node vote regardless of its clock, which is unsafe. Default: true. */
  clockGuard?: boolean | undefined;
}

export const SETTINGS: { readonly [Name in keyof RedlockSettings]-?: Option<Settings[Name]> } = {
  maxTtlMs: numberOption(100, 86_400_000),
  nodeTimeoutMs: numberOption(1, 60_000),
  connectTimeoutMs: numberOption(50, 300_000),
  maxClockSkewMs: numberOption(1, 60_000),
  rememberMs: numberOption(1_000, 30 * 86_400_000),
  durableNodes: booleanOption,
  bootstrap: booleanOption,
  replaces: {
    expected: 'a list of addresses, such as ["host:6379"]',
    accepts: (value): value is string[] =>
      Array.isArray(value) && value.every((each) => typeof each === "string" && each !== ""),
    parse: (text) => text.split(","),
  },
  restartGuard: booleanOption,
  clockGuard: booleanOption,
};

/** Every option has a value. */
type Defaulted = { readonly [Name in keyof RedlockSettings]-?: NonNullable<RedlockSettings[Name]> };

export interface Settings extends Defaulted {
  readonly nodes: number;
  readonly quorum: number;
  readonly triggerPollMs?: number | undefined;
  readonly accepted?: AcceptedRisks | undefined;
}

/** By how much two clocks may run at different rates. */
const DRIFT = 0.01;
const MARGIN_MS = 10;
const MIN_NODES = 3;
const MAX_NODES = 15;

/** Throws `ConfigError` for a lease that is too long for this deployment. */
export function checkTtl(ttlMs: number, { maxTtlMs }: Settings): void {
  if (ttlMs <= maxTtlMs) return;
  throw new ConfigError(`ttlMs must not exceed this Redlock deployment's maxTtlMs (${maxTtlMs}); received ${ttlMs}`);
}

/** The size of a majority, also for an even number of nodes. */
export function quorumOf(nodes: number): number {
  return Math.floor(nodes / 2) + 1;
}

/**
 * The lease that a node keeps for a holder who counts on `ttlMs`: longer by twice the drift (our clock slow, the node's
 * fast) and by the clock step that goes unnoticed. So the holder's deadline passes first, on every node.
 */
export function nodeLeaseMs(ttlMs: number, settings: Settings): number {
  return Math.ceil(ttlMs * (1 + 2 * DRIFT)) + settings.maxClockSkewMs;
}

/** The holder's remaining time when its lease on a node has `leftMs` left. */
export function holderLeftMs(leftMs: number, settings: Settings): number {
  return Math.max(0, (leftMs - settings.maxClockSkewMs) / (1 + 2 * DRIFT));
}

/**
 * How long a node that may have forgotten its votes has none: no holder counts on a lease for longer. Also how long a
 * clock has to be in step after a jump.
 */
export function quarantineMs(settings: Settings): number {
  return Math.ceil(settings.maxTtlMs * (1 + 2 * DRIFT)) + MARGIN_MS;
}

/** How long a connection may stay silent with a command outstanding before it is replaced. */
export function responseTimeoutMs({ nodeTimeoutMs }: Settings): number {
  return Math.max(250, 5 * nodeTimeoutMs);
}

/** How long the votes of an attempt may stand before it has either won or released them. */
export function undecidedMs(settings: Settings): number {
  return responseTimeoutMs(settings) + settings.nodeTimeoutMs;
}

/** Fills in defaults and checks. Throws `ConfigError`. */
export function resolveOptions(nodes: number, options: RedlockSettings): Settings {
  if (nodes < MIN_NODES || nodes > MAX_NODES) {
    throw new ConfigError(
      `Redlock requires ${MIN_NODES} to ${MAX_NODES} independent Redis servers; received ${nodes}. For a single server, use the Redis engine.`,
    );
  }
  const given = readOptions(SETTINGS, options);
  const nodeTimeoutMs = Math.ceil(given.nodeTimeoutMs ?? 50);
  return {
    nodes,
    quorum: quorumOf(nodes),
    maxTtlMs: Math.ceil(given.maxTtlMs ?? 60_000),
    nodeTimeoutMs,
    connectTimeoutMs: Math.ceil(given.connectTimeoutMs ?? Math.max(5_000, 5 * nodeTimeoutMs)),
    maxClockSkewMs: Math.ceil(given.maxClockSkewMs ?? 250),
    rememberMs: Math.ceil(given.rememberMs ?? 3_600_000),
    durableNodes: given.durableNodes ?? false,
    bootstrap: given.bootstrap ?? false,
    replaces: (given.replaces ?? []).map((address) => (/:\d+$/.test(address) ? address : `${address}:6379`)),
    restartGuard: given.restartGuard ?? true,
    clockGuard: given.clockGuard ?? true,
  };
}
