/**
 * Routes what the product takes from the operating system to the simulated process that is running: the system clock, TCP
 * sockets and DNS. The worlds can therefore use the public factories of any release.
 */
import dns from "node:dns";
import { syncBuiltinESMExports } from "node:module";
import net from "node:net";
import { systemClock } from "../../src/runtime/clock.ts";
import type { World } from "../../engine-kit/simulation/world.ts";
import type { Setting } from "./setting.ts";

let current: { readonly world: World; readonly setting: Setting } | undefined;

/** Runs `work` with the system replaced. Only one world can run at a time. */
export async function inside<T>(world: World, setting: Setting, work: () => Promise<T>): Promise<T> {
  if (current !== undefined) throw new Error("another world is running");
  current = { world, setting };
  try {
    return await work();
  } finally {
    current = undefined;
  }
}

function replace(target: object, method: string, simulated: (...args: unknown[]) => unknown): void {
  const real = target[method].bind(target);
  target[method] = (...args) => (current === undefined ? real(...args) : simulated(...args));
}

function lookup(host: string, options: dns.LookupOptions | undefined, found: (result: unknown) => void): void {
  const records = (current.setting.hosts?.get(host) ?? []).map((address) => ({ address, family: 4 }));
  current.world.running.after(1, () => found(options?.all ? records : records[0]));
}

/** The address to which Node.js would connect. */
function dial({ host, lookup: resolveName = dns.lookup }: net.TcpNetConnectOpts): Promise<string> {
  if (net.isIP(host)) return Promise.resolve(host);
  return new Promise((resolve) => resolveName(host, { all: true }, (_, [first]) => resolve(first.address)));
}

for (const method of ["monotonicMs", "wallMs", "after", "stayAlive", "random", "randomBytes"])
  replace(systemClock, method, (...args) => current.world.running[method](...args));
for (const method of ["connect", "createConnection"]) {
  replace(net, method, (options, onOpen) => current.setting.openSocket(current.world.running, dial(options), onOpen));
}
replace(dns.promises, "lookup", (host, options) => new Promise((resolve) => lookup(host, options, resolve)));
replace(dns, "lookup", (host, ...rest) => {
  const [options, callback] = rest.length > 1 ? rest : [undefined, ...rest];
  lookup(host, options, (found) => callback(null, ...(options?.all ? [found] : [found.address, 4])));
});
syncBuiltinESMExports();
