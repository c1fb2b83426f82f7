/** Injected bugs, which the simulation must find. */
import type { Answer, LeaseStore } from "../../src/core/contract/lease-store.ts";
import { ConfigError, type Engine, EngineUnavailableError } from "../../src/index.ts";
import type { SimulatedProcess } from "../../engine-kit/simulation/world.ts";
import type { SettingKind } from "./setting.ts";

export type Plant = (store: LeaseStore, process: SimulatedProcess) => LeaseStore;
export type EnginePlant = (engine: Engine, process: SimulatedProcess) => Engine;

/** `kind` with a bug in the engine of each client. */
export function withBug(kind: SettingKind, plant: EnginePlant): SettingKind {
  return {
    ...kind,
    create: (network, setup) => {
      const setting = kind.create(network, setup);
      return { ...setting, engineFor: (process, index) => plant(setting.engineFor(process, index), process) };
    },
  };
}

function altered<T extends object>(target: T, methods: Partial<T>): T {
  const bound = (key: keyof T): unknown => {
    const value = methods[key] ?? target[key];
    return typeof value === "function" ? value.bind(target) : value;
  };
  return new Proxy(target, { get: (_, key) => bound(key as keyof T) });
}

function sleep(process: SimulatedProcess, ms: number): Promise<void> {
  return new Promise((resolve) => process.after(ms, resolve));
}

/** Renews what is gone already, as a watchdog that looks at the key and not at the owner. */
export function renewsWhatIsGone(): Plant {
  const lastToken = new Map<string, bigint>();
  return (store) =>
    altered(store, {
      request: async (ask) => {
        const answer = await store.request(ask);
        if (answer.state === "held") lastToken.set(ask.requestId, answer.token);
        return answer;
      },
      renew: async (renewals) => {
        const answers = await store.renew(renewals);
        return answers.map((answer, index): Answer => {
          const token = lastToken.get(renewals[index]?.requestId ?? "");
          if (answer.state !== "gone" || token === undefined) return answer;
          return { state: "held", token, ttlMs: renewals[index]?.ttlMs ?? 0 };
        });
      },
    });
}

/** Promises a lease of twice the length that it keeps. */
export const promisesTooMuch: Plant = (store) =>
  altered(store, {
    request: (ask) => store.request({ ...ask, ttlMs: ask.ttlMs / 2 }).then(doubled),
    renew: (renewals) =>
      store.renew(renewals.map((each) => ({ ...each, ttlMs: each.ttlMs / 2 }))).then((all) => all.map(doubled)),
  });

function doubled(answer: Answer): Answer {
  return answer.state === "held" ? { ...answer, ttlMs: answer.ttlMs * 2 } : answer;
}

/** Every third release is none: an orphaned watchdog goes on renewing. */
export function forgetsToRelease(): Plant {
  let calls = 0;
  return (store) =>
    altered(store, {
      release: async (name, requestId, token) => {
        if (calls++ % 3 !== 0) return await store.release(name, requestId, token);
        const again = (): void => {
          void store.renew([{ name, requestId, ttlMs: 600_000, pendingTtlMs: 600_000 }]).catch(again);
        };
        again();
      },
    });
}

/** One permit more than there are. */
export const givesOnePermitTooMany: Plant = (store) =>
  altered(store, { request: (ask) => store.request(ask.mode === "shared" ? { ...ask, limit: ask.limit + 1 } : ask) });

/** Writers are let in as readers. */
export const letsWritersShare: Plant = (store) =>
  altered(store, {
    request: (ask) => store.request({ ...ask, mode: "shared", limit: ask.mode === "shared" ? ask.limit : Infinity }),
  });

/** A release goes by the name alone: whoever holds it now loses it. */
export function releasesWhoeverHolds(): Plant {
  const holders = new Map<string, string>();
  return (store) =>
    altered(store, {
      request: async (ask) => {
        const answer = await store.request(ask);
        if (answer.state === "held") holders.set(ask.name, ask.requestId);
        return answer;
      },
      release: async (name, requestId, token) => {
        await store.release(name, holders.get(name) ?? requestId, token);
        await store.release(name, requestId, token);
      },
    });
}

/** A waiter is forgotten when it gives up: it stays in the queue and is renewed on. */
export const neverWithdraws: Plant = (store) =>
  altered(store, {
    withdraw: async (name, requestId) => {
      const again = (): void => {
        void store.renew([{ name, requestId, ttlMs: 600_000, pendingTtlMs: 600_000 }]).catch(again);
      };
      again();
    },
  });

/** Goes on with a lock that was handed over, whoever has taken it over already. */
export function takesOverTwice(): Plant {
  const taken = new Map<bigint, bigint>();
  return (store) =>
    altered(store, {
      takeOver: async (request, token) => {
        const answer = (await store.takeOver?.(request, token)) ?? { state: "gone", reason: "expired" };
        if (answer.state === "held") taken.set(token, answer.token);
        const known = taken.get(token);
        return answer.state === "gone" && known !== undefined
          ? { state: "held", token: known, ttlMs: request.ttlMs }
          : answer;
      },
    });
}

/** Delivers no notifications, so waiters and evicted holders learn their state only when they renew. */
export const sendsNoWakeups: Plant = (store) =>
  altered(store, {
    open: (events) => store.open({ ...events, granted: () => {}, check: () => {}, checkAll: () => {} }),
  });

export const confirmsReleasesEarly: Plant = (store, process) =>
  altered(store, {
    release: async (...args) => void process.after(50, () => void store.release(...args).catch(() => {})),
  });

export const hidesHolders: Plant = (store) =>
  altered(store, { inspect: async (name) => (await store.inspect(name)).filter(({ token }) => token === null) });

export const neverRenews: Plant = (store) =>
  altered(store, { renew: async (renewals) => renewals.map(() => ({ state: "busy" })) });

export const ignoresMinHolds: Plant = (store) =>
  altered(store, { request: (request) => store.request({ ...request, minHoldMs: 0 }) });

export const givesWaitersTheFullLease: Plant = (store) =>
  altered(store, { request: (request) => store.request({ ...request, pendingTtlMs: request.ttlMs }) });

export const failsReads: Plant = (store) =>
  altered(store, { inspect: () => Promise.reject(new EngineUnavailableError("injected")) });

export const rejectsCandidates: Plant = (store) =>
  altered(store, {
    request: (request) => (request.value ? Promise.reject(new ConfigError("injected")) : store.request(request)),
  });

/** Lets the later of two requests of a process reach the store first. */
export const reordersRequests: EnginePlant = (engine, process) =>
  altered(engine, { request: (...args) => sleep(process, 5 * process.random()).then(() => engine.request(...args)) });

export const starvesOneClient: EnginePlant = (engine, process) =>
  altered(engine, {
    request: (...args) => sleep(process, process.name === "client-0" ? 20_000 : 0).then(() => engine.request(...args)),
  });

export const admitsOneReaderTooMany: EnginePlant = (engine) =>
  altered(engine, {
    request: (spec, signal) =>
      engine.request(spec.mode === "shared" ? { ...spec, limit: spec.limit + 1 } : spec, signal),
  });
