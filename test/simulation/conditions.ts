/** The faults that affect clients, the network and servers. `impacts.ts` decides which the engine must tolerate. */
import type { Draw } from "./draw.ts";
import type { Step } from "./program.ts";
import type { Shape } from "./setting.ts";

export interface Condition {
  /** The fault of `Shape` that it requires. */
  readonly needs?: Shape["faults"][number] | "minority";
  /** See `Workload.share`. */
  readonly share?: number;
  /** The minimum length of a program that includes it. */
  spanMs?(shape: Shape): number;
  steps(draw: Draw): Step[];
}

const MAX_FORMER_PRIMARY_MS = 3_000;

/** Keeps a condition in place until the workloads have ended. */
function standing(draw: Draw): { atMs: number; server: number; ms: number } {
  const atMs = draw.int(100, draw.spanMs / 3);
  return { atMs, server: draw.server(), ms: draw.spanMs + draw.shape.ttlMs - atMs };
}

/** Fewer faults of one kind with default leases, so that the tight checks apply for most of the run. */
function repeated(draw: Draw, maxIfShort: number, step: () => Step | Step[]): Step[] {
  return draw.times(1, draw.isShort ? maxIfShort : 2, step);
}

function durationMs(draw: Draw): number {
  const { ttlMs } = draw.shape;
  return draw.isShort ? draw.int(1, 2 * ttlMs) : draw.scale(ttlMs / 100, 1.5 * ttlMs);
}

function everyServer(draw: Draw, step: (server: number) => Step): Step[] {
  return draw.times(draw.shape.servers, draw.shape.servers, step);
}

/** Long enough for a restarted server to regain its vote, and for renewals to restore the locks on it. */
function restartGapMs({ quarantineMs, ttlMs }: Shape): number {
  return quarantineMs === undefined ? ttlMs / 2 : quarantineMs + 1.5 * ttlMs;
}

function rollingRestart(draw: Draw, maxSessionMs?: number): Step[] {
  const [first, gapMs] = [draw.server(), restartGapMs(draw.shape)];
  return draw.times(1, Math.floor(draw.spanMs / gapMs), (index) => ({
    do: "restart",
    atMs: Math.round((index + 0.05) * gapMs),
    server: (first + index) % draw.shape.servers,
    ms: draw.int(0, draw.shape.ttlMs / 15),
    maxSessionMs,
  }));
}

function onEveryServer(verb: "demote" | "rejectLogin" | "rejectClients"): Condition {
  return {
    needs: verb,
    steps: (draw) => {
      const [atMs, ms] = [draw.chance(0.3) ? 50 : draw.atMs(), draw.int(1, draw.shape.ttlMs)];
      return everyServer(draw, (server) => ({ do: verb, atMs, server, ms }));
    },
  };
}

function dataLoss(verb: "restartEmpty" | "failover" | "flush"): Condition {
  return {
    needs: verb,
    steps: (draw) =>
      draw.times(1, 2, () => {
        const step = { do: verb, atMs: Math.max(1, draw.target().atMs), server: draw.server() };
        return verb === "failover" ? { ...step, lagMs: Math.min(step.atMs, draw.scale(1, draw.shape.ttlMs)) } : step;
      }),
  };
}

export const CONDITIONS: Record<string, Condition> = {
  pause: { steps: (draw) => repeated(draw, 12, () => ({ do: "pause", ...draw.target(), ms: durationMs(draw) })) },
  kill: { steps: (draw) => repeated(draw, 2, () => ({ do: "kill", ...draw.target() })) },
  jitter: { steps: (draw) => [{ do: "jitter", atMs: 0, share: draw.int(5, 50) / 100, upToMs: draw.int(10, 40) }] },
  latency: { needs: "latency", share: 0.1, steps: (draw) => [{ do: "latency", atMs: 0, oneWayMs: draw.int(20, 100) }] },

  busy: {
    needs: "busy",
    steps: (draw) => draw.times(1, 4, (client) => ({ do: "busy", atMs: 0, client, everyMs: draw.int(5, 40) })),
  },
  reset: { needs: "reset", steps: (draw) => repeated(draw, 4, () => ({ do: "reset", ...draw.target() })) },
  deadSubscriber: { needs: "deafen", steps: (draw) => repeated(draw, 2, () => ({ do: "deafen", ...draw.target() })) },
  stall: {
    needs: "stall",
    steps: (draw) =>
      repeated(draw, 4, () => ({ do: "stall", ...draw.target(), server: draw.server(), ms: durationMs(draw) })),
  },
  partition: {
    needs: "partition",
    steps: (draw) =>
      repeated(draw, 3, () => {
        const fault = { do: "partition", ...draw.target(), ms: draw.int(1, 1.5 * draw.shape.ttlMs) } as const;
        return draw.chance(0.3)
          ? everyServer(draw, (server) => ({ ...fault, server }))
          : { ...fault, server: draw.server() };
      }),
  },

  freeze: {
    steps: (draw) =>
      repeated(draw, 5, () => ({
        do: "freeze",
        atMs: draw.target().atMs,
        server: draw.server(),
        ms: durationMs(draw),
      })),
  },
  frozenMinority: { needs: "minority", steps: (draw) => [{ do: "freeze", ...standing(draw) }] },
  downMinority: { needs: "minority", steps: (draw) => [{ do: "restart", ...standing(draw) }] },
  restart: {
    needs: "restart",
    steps: (draw) =>
      draw.times(1, 3, () => ({
        do: "restart",
        atMs: draw.target().atMs,
        server: draw.server(),
        ms: draw.chance(0.5) ? 0 : draw.int(1, draw.shape.ttlMs / 10),
      })),
  },
  powerFailure: {
    needs: "restart",
    steps: (draw) => {
      const atMs = draw.atMs();
      return everyServer(draw, (server) => ({ do: "restart", atMs, server, ms: draw.int(0, draw.shape.ttlMs / 10) }));
    },
  },
  rollingRestart: {
    needs: "restart",
    spanMs: (shape) => Math.min(shape.servers, shape.quarantineMs === undefined ? 3 : 2) * restartGapMs(shape),
    steps: (draw) => rollingRestart(draw),
  },
  sessionLimit: {
    needs: "sessionLimit",
    spanMs: (shape) => shape.servers * restartGapMs(shape),
    steps: (draw) => rollingRestart(draw, draw.int(0.6 * draw.shape.ttlMs, 0.8 * draw.shape.ttlMs)),
  },

  emptyRestart: dataLoss("restartEmpty"),
  failover: dataLoss("failover"),
  flush: dataLoss("flush"),

  readOnly: onEveryServer("demote"),
  stalePassword: onEveryServer("rejectLogin"),
  maxClients: onEveryServer("rejectClients"),

  formerPrimary: {
    needs: "failover",
    share: 0.15,
    steps: (draw) =>
      dataLoss("failover")
        .steps(draw)
        .map((step) => ({ ...step, servesMs: draw.int(100, MAX_FORMER_PRIMARY_MS) })),
  },
};
