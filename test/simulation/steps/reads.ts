/** The steps of an operator: reading the holders of a name, and evicting one. */
import type { SimulatedClient } from "../client.ts";
import { nameOf, type Work } from "../program.ts";

export async function read(client: SimulatedClient, step: Pick<Work & { do: "read" }, "name" | "via">) {
  const locks = await client.locks();
  const name = nameOf(step.name);
  // `leader()` omits shared holders.
  if (step.via === "leader" && !locks.traits.shared) {
    const done = client.recorder.reading(name, "leader");
    const leader = await client.call("leader", () => locks.election(name).leader());
    done(leader === null ? [] : [leader.token]);
    return [];
  }
  const done = client.recorder.reading(name, "query");
  const { held } = await client.call("query", () => locks.query(step.via === "name" ? { name } : {}));
  const tokens = held.filter((each) => each.name === name).map(({ token }) => token);
  done(tokens);
  return tokens;
}

export async function evict(client: SimulatedClient, { name, graceMs }: Extract<Work, { do: "evict" }>): Promise<void> {
  const locks = await client.locks();
  const [token] = await read(client, { name, via: "name" });
  if (token === undefined) return;
  client.fleet.observer.evicting(nameOf(name), token);
  const done = client.recorder.evicting(nameOf(name), token, graceMs);
  done(await client.call("evict", () => locks.evict(nameOf(name), token, { graceMs })));
}
