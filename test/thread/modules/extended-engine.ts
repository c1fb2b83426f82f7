/** An engine with every optional member. Renewals fail while the marker "outage" exists. */
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import { MemorySpace } from "../../../src/engines/memory/space.ts";
import { MemoryStore } from "../../../src/engines/memory/store.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const markers = new Map();
const store = new MemoryStore(new MemorySpace(), systemClock);
const renew = store.renew.bind(store);
Object.assign(store, {
  traits: { ...store.traits, scope: "network" },
  renew: async (batch) => {
    if (batch[0].name === "dropped")
      return batch.map(() => ({ state: "gone", reason: "expired", detail: "its table was dropped" }));
    return markers.has("outage") ? batch.map(() => ({ state: "busy" })) : await renew(batch);
  },
});

export default Object.assign(new LeaseEngine(store, systemClock), {
  maxTtlMs: 60_000,
  markers: {
    set: async (name, _ttlMs, client) => void markers.set(name, { client, sinceMs: Date.now() }),
    get: async (name) => markers.get(name) ?? null,
    delete: async (name) => void markers.delete(name),
  },
});
