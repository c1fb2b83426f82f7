/** How to stop a server with this `maxmemory-policy` from evicting keys that have no expiry. */
export function evictionRemedy(policy: string): string {
  // Dragonfly and Upstash report names of their own, and have no such setting.
  return policy.startsWith("allkeys-") ? "set it to noeviction or volatile-lru" : "turn off eviction or cache mode";
}
