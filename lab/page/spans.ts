/** Converts a run into spans on a timeline. */
import type { Run } from "../run.ts";

export interface Span {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface Of extends Span {
  readonly client: string;
}

export interface Wait extends Of {
  /** False if the client crashed or waits forever. */
  readonly answered: boolean;
}

/** A critical section. It lasts until the client releases or crashes, because no lock can stop its holder's code. */
export interface Hold extends Of {
  /** 1 for the lowest token of the run; undefined for a lock without tokens. */
  readonly token: number | undefined;
  /** When the lock ends on the server. Afterwards the holder is stale. */
  readonly agreedMs: number;
}

/** The holder according to one server. */
export interface Lease extends Of {
  readonly server: string;
  /** When the lease expires unless it is renewed, or Infinity. */
  readonly endsMs: number;
}

export interface Spans {
  /** In the order of their lanes. */
  readonly clients: readonly string[];
  readonly servers: readonly string[];
  readonly waits: readonly Wait[];
  readonly holds: readonly Hold[];
  readonly leases: readonly Lease[];
  /** The parts of leases during which the client keeps waiting, because Holdfast withholds grants after a failover. */
  readonly withheld: readonly Lease[];
  readonly pauses: readonly Of[];
  readonly overlaps: readonly Span[];
  readonly tokenNumber: (token: string | null) => number | undefined;
}

/** A release reaches the server a few milliseconds after the holder sends it. */
const ROUND_TRIP_MS = 60;

export function spansOf(run: Run): Spans {
  const { history, endMs } = run;
  const tokens = history.flatMap((event) => (event.kind === "granted" && event.token !== null ? [event.token] : []));
  const tokenNumber = (token: string | null): number | undefined =>
    token === null ? undefined : tokens.indexOf(token) + 1;
  const servers = [...new Set(run.servers.map(({ server }) => server))].sort();
  const leases = leasesOf(run);
  const pauses = history.flatMap((event): Of[] => {
    if (event.kind !== "stopped") return [];
    const end = history.find((other) => other.kind === "resumed" && other.atMs > event.atMs);
    return [{ client: event.victim, fromMs: event.atMs, toMs: end?.atMs ?? endMs }];
  });

  const waits: Wait[] = [];
  const holds: Hold[] = [];
  for (const asked of history) {
    if (asked.kind !== "requested") continue;
    const client = asked.process;
    const own = history.filter((event) => "id" in event && event.id === asked.id);
    const granted = own.find((event) => event.kind === "granted");
    const killedMs = history.find((event) => event.kind === "killed" && event.victim === client)?.atMs ?? endMs;
    const answer = granted ?? own.find((event) => event.kind === "refused");
    waits.push({ client, fromMs: asked.atMs, toMs: answer?.atMs ?? killedMs, answered: answer !== undefined });
    if (granted === undefined) continue;
    const fromMs = granted.atMs;
    const toMs = own.find((event) => event.kind === "releasing")?.atMs ?? killedMs;
    holds.push({
      client,
      fromMs,
      toMs,
      token: tokenNumber(granted.token),
      agreedMs: agreedUntil(leases, client, fromMs, toMs),
    });
  }
  return {
    clients: [...new Set(waits.map(({ client }) => client))].sort(),
    servers,
    waits,
    holds,
    leases,
    withheld: run.faults.some(({ kind }) => kind === "failover") ? whileWaiting(leases, waits) : [],
    pauses,
    overlaps: overlapsOf(holds),
    tokenNumber,
  };
}

function whileWaiting(leases: readonly Lease[], waits: readonly Wait[]): Lease[] {
  return leases.flatMap((lease) => {
    const wait = waits.find(
      ({ client, fromMs, toMs }) => client === lease.client && fromMs <= lease.fromMs && lease.fromMs < toMs,
    );
    // Every grant is stored a moment before its client learns of it.
    if (wait === undefined || wait.toMs - lease.fromMs < ROUND_TRIP_MS) return [];
    return [{ ...lease, toMs: Math.min(lease.toMs, wait.toMs) }];
  });
}

/** The history checker cannot supply these: it ends a hold at the holder's deadline, which only Holdfast reports. */
function overlapsOf(holds: readonly Hold[]): Span[] {
  return holds
    .flatMap((one, index) =>
      holds.slice(index + 1).map((other) => ({
        fromMs: Math.max(one.fromMs, other.fromMs),
        toMs: Math.min(one.toMs, other.toMs),
      })),
    )
    .filter(({ fromMs, toMs }) => fromMs < toMs);
}

function leasesOf({ servers, endMs }: Run): Lease[] {
  return servers.flatMap(({ atMs, server, holder, endsMs }, index): Lease[] => {
    if (holder === null) return [];
    const nextMs = servers.slice(index + 1).find((next) => next.server === server)?.atMs ?? endMs;
    const ends = endsMs ?? Infinity;
    return [{ server, client: holder, fromMs: atMs, toMs: Math.min(ends, nextMs), endsMs: ends }];
  });
}

/** One server that stores the lock is enough here; majorities are not considered. */
function agreedUntil(leases: readonly Lease[], client: string, fromMs: number, toMs: number): number {
  const own = leases.filter((lease) => lease.client === client && lease.toMs > fromMs && lease.fromMs < toMs);
  let agreedMs = own[0]?.toMs ?? toMs;
  for (const lease of own) if (lease.fromMs <= agreedMs + 1) agreedMs = Math.max(agreedMs, lease.toMs);
  return agreedMs > toMs - ROUND_TRIP_MS ? toMs : agreedMs;
}
