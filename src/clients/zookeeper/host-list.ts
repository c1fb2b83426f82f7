/** The order in which a session tries its servers. It is random, so that clients spread over the ensemble. */
import { lookup, type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import type { Clock } from "../../runtime/clock.ts";
import type { Host } from "./hosts.ts";

export class HostList {
  readonly #clock: Clock;
  /** The next host comes first. */
  readonly #hosts: Host[];
  /** The addresses of each resolved name, least recently tried first. */
  readonly #addresses = new Map<Host, LookupAddress[]>();

  constructor(hosts: readonly Host[], clock: Clock) {
    this.#clock = clock;
    this.#hosts = this.#shuffle(hosts);
  }

  /** The number of servers, counting every known address of a name. */
  get size(): number {
    return this.#hosts.reduce((sum, host) => sum + (this.#addresses.get(host)?.length ?? 1), 0);
  }

  next(): Host {
    const host = this.#hosts.shift() as Host;
    this.#hosts.push(host);
    return host;
  }

  /**
   * Resolves the name for each connection, starting with a different address each time. Node.js would always use the
   * first address that accepts the connection, and a frozen server still accepts.
   */
  lookupFor(host: Host): LookupFunction {
    return (name, options, callback) =>
      lookup(name, { ...options, all: true }, (error, found) => {
        const ordered = error === null ? this.#order(host, found) : [];
        const [first] = ordered;
        if (first !== undefined) this.#addresses.set(host, [...ordered.slice(1), first]);
        if (options.all === true) callback(error, ordered);
        else callback(error, first?.address ?? "", first?.family);
      });
  }

  /** New addresses come first, starting with the family that the resolver prefers. */
  #order(host: Host, found: readonly LookupAddress[]): LookupAddress[] {
    const untried = new Map(found.map((each) => [each.address, each]));
    const tried = this.#addresses.get(host)?.filter(({ address }) => untried.delete(address)) ?? [];
    const rank = ({ family }: LookupAddress): number => (family === found[0]?.family ? 0 : 1);
    return [...this.#shuffle([...untried.values()]).sort((left, right) => rank(left) - rank(right)), ...tried];
  }

  #shuffle<T>(items: readonly T[]): T[] {
    const shuffled: T[] = [];
    for (const item of items) shuffled.splice(Math.floor(this.#clock.random() * (shuffled.length + 1)), 0, item);
    return shuffled;
  }
}
