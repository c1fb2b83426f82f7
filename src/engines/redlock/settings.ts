/** What all clients of one deployment have to agree on, and the spans of time that follow from it. */
import { ConfigError } from "../../runtime/errors.ts";

export interface RedlockSettings {
  /**
   * The longest lease that any client may ask for, in ms. A node that was restarted has no vote for a little longer than this. All
   * clients need the same value: another one is a `ConfigError`. Default 60,000.
   */
  maxTtlMs?: number | undefined;
  /** How long a round waits for one node, in ms. More for far nodes. Default 50. */
  nodeTimeoutMs?: number | undefined;
  /**
   * A node whose clock is off from the others, or has moved, by more than this has no vote. Every lease lasts this
   * much longer on the nodes, so a smaller step does no harm. In ms; default 250.
   */
  maxClockSkewMs?: number | undefined;
  /** How long a name is remembered after its last use, in ms. Default an hour. */
  rememberMs?: number | undefined;
  /**
   * The nodes keep everything they have acknowledged (`appendonly yes`, `appendfsync always`, no backups restored): a
   * node that comes back with its data votes again at once. Default false.
   */
  durableNodes?: boolean | undefined;
  /**
   * "Nobody holds a lock of this deployment now": nodes that are new get their votes at once. Counts for what `connect` finds, not
   * for what happens later. For the first use, and for tests; remove it afterwards. Default false.
   */
  bootstrap?: boolean | undefined;
  /**
   * Addresses (`host:port`) of former nodes whose positions the new nodes in this list take. See "Replacing a node" in
   * docs/engines/redlock.md. Default: none.
   */
  replaces?: readonly string[] | undefined;
  /** False: nodes vote right after an empty restart, as in the articles. Only to show what goes wrong. Default true. */
  restartGuard?: boolean | undefined;
  /** False: nodes vote whatever their clocks do, as in the articles. Only to show what goes wrong. Default true. */
  clockGuard?: boolean | undefined;
}

export interface Settings {
  readonly nodes: number;
  readonly quorum: number;
  readonly maxTtlMs: number;
  readonly nodeTimeoutMs: number;
  readonly maxClockSkewMs: number;
  readonly rememberMs: number;
  readonly durableNodes: boolean;
  readonly bootstrap: boolean;
  readonly replaces: readonly string[];
  readonly restartGuard: boolean;
  readonly clockGuard: boolean;
}

/** By how much two clocks may run at different rates. */
const DRIFT = 0.01;
const MARGIN_MS = 10;
const FEWEST_NODES = 3;
const MOST_NODES = 15;

/** Throws `ConfigError` for a lease that is too long for this deployment. */
export function checkTtl(ttlMs: number, { maxTtlMs }: Settings): void {
  if (ttlMs <= maxTtlMs) return;
  throw new ConfigError(
    `ttlMs (${ttlMs}) is over maxTtlMs (${maxTtlMs}), the longest lease of this redlock deployment`,
  );
}

/** The smallest number of nodes of which two choices always share one. Right for even numbers too. */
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

/** What the holder may still count on when its lease on a node has `leftMs` left. */
export function holderLeftMs(leftMs: number, settings: Settings): number {
  return Math.max(0, (leftMs - settings.maxClockSkewMs) / (1 + 2 * DRIFT));
}

/**
 * How long a node that may have forgotten its votes has none: no holder counts on a lease for longer. Also how long a clock has to be
 * in step after a jump.
 */
export function quarantineMs(settings: Settings): number {
  return Math.ceil(settings.maxTtlMs * (1 + 2 * DRIFT)) + MARGIN_MS;
}

/** Fills in defaults and checks. Throws `ConfigError`. */
export function settingsOf(nodes: number, given: RedlockSettings): Settings {
  if (nodes < FEWEST_NODES || nodes > MOST_NODES) {
    throw new ConfigError(
      `redlock needs ${FEWEST_NODES} to ${MOST_NODES} independent Redis servers, not ${nodes}; for one server use the redis engine`,
    );
  }
  return {
    nodes,
    quorum: quorumOf(nodes),
    maxTtlMs: span("maxTtlMs", given.maxTtlMs ?? 60_000, 100, 86_400_000),
    nodeTimeoutMs: span("nodeTimeoutMs", given.nodeTimeoutMs ?? 50, 1, 60_000),
    maxClockSkewMs: span("maxClockSkewMs", given.maxClockSkewMs ?? 250, 1, 60_000),
    rememberMs: span("rememberMs", given.rememberMs ?? 3_600_000, 1_000, 30 * 86_400_000),
    durableNodes: given.durableNodes ?? false,
    bootstrap: given.bootstrap ?? false,
    replaces: addresses(given.replaces ?? []),
    restartGuard: given.restartGuard ?? true,
    clockGuard: given.clockGuard ?? true,
  };
}

function addresses(replaces: unknown): readonly string[] {
  if (!Array.isArray(replaces) || !replaces.every((each) => typeof each === "string" && each !== "")) {
    throw new ConfigError('replaces must be a list of addresses, such as ["host:6379"]');
  }
  return replaces.map((address: string) => (/:\d+$/.test(address) ? address : `${address}:6379`));
}

function span(option: string, value: unknown, least: number, most: number): number {
  if (typeof value !== "number" || !(value >= least && value <= most)) {
    throw new ConfigError(`${option} must be a number of milliseconds from ${least} to ${most}, not ${String(value)}`);
  }
  return Math.ceil(value);
}
