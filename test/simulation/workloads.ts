/**
 * The clients' workloads. Each generates its steps independently of the other workloads, the conditions and the checks.
 */
import { CLIENTS, type Draw } from "./draw.ts";
import type { LockStep, Step } from "./program.ts";

export interface Workload {
  /** The feature of `Shape` that it requires. */
  readonly needs?: string;
  /** Instead of being drawn with the others, it is added to this share of the programs with default leases. */
  readonly share?: number;
  steps(draw: Draw): Step[];
}

function lock(draw: Draw, fields: Partial<LockStep & { atMs: number }> = {}): Step & LockStep {
  const common = { atMs: draw.atMs(), client: draw.client(), kind: draw.kind(), name: draw.name() };
  return { do: "lock", ...common, holdMs: draw.holdMs(), waitMs: draw.waitMs(), scoped: draw.chance(0.3), ...fields };
}

/** Another client that wants the name of `step` a little later. */
function rival(draw: Draw, { atMs, client, name }: Step & LockStep): Step {
  const laterMs = atMs + draw.scale(1, draw.shape.ttlMs / 3);
  return lock(draw, { atMs: laterMs, client: draw.otherClient(client), name, kind: "mutex", waitMs: null });
}

function read(draw: Draw, name: number, atMs: number): Step {
  return { do: "read", atMs, client: draw.client(), name, via: draw.pick(["name", "list", "leader"]) };
}

export const WORKLOADS: Record<string, Workload> = {
  lock: {
    steps: (draw) => (draw.isShort ? draw.times(25, 35, () => lock(draw)) : draw.times(4, 16, () => lock(draw))),
  },

  set: {
    steps: (draw) =>
      draw.times(2, 6, () => ({
        do: "set",
        atMs: draw.atMs(),
        client: draw.client(),
        names: Array.from({ length: draw.int(1, 3) }, () => draw.name()),
        shared: draw.shape.features.includes("shared") && draw.chance(0.3),
        holdMs: draw.holdMs(),
        waitMs: draw.waitMs(),
      })),
  },

  election: {
    steps: (draw) =>
      draw.times(3, 6, () => {
        const common = { atMs: draw.atMs(), client: draw.client(), forMs: draw.int(1, Math.min(draw.spanMs, 40_000)) };
        if (draw.chance(0.25)) return { do: "observe", ...common };
        return { do: "lead", ...common, termMs: Math.ceil(common.forMs / draw.scale(1, 8)) };
      }),
  },

  read: { steps: (draw) => draw.times(4, 10, () => read(draw, draw.name(), draw.target().atMs)) },

  /** A lock that is held for the whole run, while other clients read it and try to acquire it. */
  longHold: {
    steps: (draw) =>
      draw.times(1, 2, () => {
        const fields = { atMs: 100, name: draw.newName(), kind: "mutex", waitMs: null } as const;
        const holder = lock(draw, { ...fields, holdMs: draw.spanMs + draw.int(0, draw.shape.ttlMs) });
        const other = draw.chance(0.5) ? rival(draw, holder) : lock(draw, { name: holder.name, waitMs: 0 });
        return [holder, other, ...draw.times(2, 5, () => read(draw, holder.name, draw.atMs()))];
      }),
  },

  renew: {
    needs: "renew",
    steps: (draw) =>
      draw.times(1, 3, () => {
        const { ttlMs, maxTtlMs } = draw.shape;
        const lease = (): number => draw.pick([Math.max(100, ttlMs / 10), Math.max(100, ttlMs / 5), ttlMs, maxTtlMs]);
        const renewal = () => ({ afterMs: draw.scale(ttlMs / 100, ttlMs / 5), ttlMs: lease() });
        const renewals = Array.from({ length: draw.int(1, 3) }, renewal);
        const fields = { name: draw.anyName(), waitMs: null, holdMs: draw.int(1, ttlMs) };
        const holder = lock(draw, { ...fields, ttlMs: lease(), renewals });
        return [holder, rival(draw, holder)];
      }),
  },

  /** A rate limit: permits that stay reserved after their release. */
  minHold: {
    needs: "minHold",
    steps: (draw) => {
      const { ttlMs } = draw.shape;
      const fields = { name: draw.anyName(), kind: draw.int(1, 3), minHoldMs: draw.scale(ttlMs / 100, ttlMs / 2) };
      const atMs = draw.atMs();
      return draw.times(3, 8, () => lock(draw, { ...fields, atMs: atMs + draw.int(0, 2 * fields.minHoldMs) }));
    },
  },

  transfer: { needs: "transfer", steps: (draw) => draw.times(2, 5, () => lock(draw, { transferTo: draw.client() })) },

  evict: {
    steps: (draw) =>
      draw.times(1, 3, () => {
        const { ttlMs } = draw.shape;
        const holder = lock(draw, { name: draw.anyName(), waitMs: null, holdMs: draw.int(ttlMs / 10, ttlMs / 2) });
        const graceMs = draw.shape.features.includes("minHold") && draw.chance(0.3) ? draw.scale(1, ttlMs / 10) : 0;
        const atMs = holder.atMs + draw.scale(10, ttlMs / 10);
        const eviction: Step = { do: "evict", atMs, client: draw.client(), name: holder.name, graceMs };
        return [holder, eviction, ...draw.times(0, 1, () => rival(draw, holder))];
      }),
  },

  job: {
    steps: (draw) =>
      draw.times(1, 2, (index) => {
        const [atMs, runKey] = [draw.atMs(), draw.chance(0.5) ? `run-${index}` : undefined];
        const lateMs = (): number => draw.scale(1, draw.spanMs);
        return draw.times(2, 5, () => ({
          do: "job",
          atMs: atMs + (draw.chance(0.5) ? 0 : lateMs()),
          client: draw.client(),
          runKey,
          holdMs: draw.scale(1, 200),
        }));
      }),
  },

  /** Dozens of waiters in one process, behind holders of other processes. */
  crowd: {
    steps: (draw) => {
      const fields = { name: draw.anyName(), kind: draw.kind(), waitMs: null, scoped: false };
      const atMs = draw.atMs();
      const holdMs = (): number => draw.scale(1, draw.shape.ttlMs / 50);
      return [
        ...draw.times(0, 2, () => lock(draw, { ...fields, atMs })),
        ...draw.times(1, 2, () =>
          lock(draw, { ...fields, atMs: atMs + 20, holdMs: holdMs(), count: draw.int(16, 40) }),
        ),
      ];
    },
  },

  /** A hundred idle processes wait behind one holder, with the lease that the election guide recommends. */
  standbys: {
    needs: "standbys",
    share: 0.02,
    steps: (draw) => {
      const fields = { name: draw.newName(), kind: "mutex", waitMs: null, ttlMs: 10_000 } as const;
      return [
        lock(draw, { ...fields, atMs: 100, holdMs: 120_000 }),
        lock(draw, { ...fields, atMs: 2_000, holdMs: 10, processes: 100, everyProcessMs: draw.scale(10, 500) }),
      ];
    },
  },

  /** Several clients request a name that was never used, at the same moment. */
  race: {
    steps: (draw) =>
      draw.times(1, 5, () => {
        const fields = { atMs: draw.atMs(), name: draw.newName(), kind: "mutex", waitMs: null } as const;
        return draw.times(1, 3, () => lock(draw, { ...fields, holdMs: draw.scale(1, 100), count: draw.int(1, 2) }));
      }),
  },

  /** Every client acquires one lock again and again. */
  contend: {
    steps: (draw) => {
      const repeatMs = draw.isShort ? draw.shape.ttlMs : 22_000;
      const fields = { atMs: draw.atMs(), name: draw.anyName(), kind: "mutex", waitMs: null, repeatMs } as const;
      const holdMs = draw.int(repeatMs / 50, repeatMs / 30);
      return draw.times(CLIENTS, CLIENTS, (client) => lock(draw, { ...fields, client, holdMs }));
    },
  },

  /** Processes that connect, lock once or a few times, and exit. */
  visit: {
    steps: (draw) =>
      draw.times(1, 4, () => {
        const fields = { name: draw.anyName(), holdMs: draw.scale(1, 100), repeatMs: draw.pick([0, 100]) };
        return lock(draw, { ...fields, visitor: true });
      }),
  },
};

/** Replaces all other workloads if `Setup.compat` is set. */
export function compatWorkload(draw: Draw): Step[] {
  const legacyKeys = Array.from({ length: CLIENTS }, () => draw.chance(0.6));
  return draw.times(6, 14, () => {
    const [client, ttlMs] = [draw.client(), draw.scale(2_000, 50_000)];
    const holdMs = draw.chance(0.3) ? ttlMs - 1_500 : draw.scale(1, 500);
    return {
      do: "compat",
      atMs: draw.atMs(),
      client,
      name: draw.name(),
      legacyKeys: legacyKeys[client],
      ttlMs,
      holdMs,
    };
  });
}
