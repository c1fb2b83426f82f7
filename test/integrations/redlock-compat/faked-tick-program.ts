/** Acquires a lock while `process.nextTick` is faked. Long timers never fire, so a timeout is a hang. */
import { setTimeout as sleep } from "node:timers/promises";
import { LIBRARIES } from "../../clients/redis/clients.ts";

const [libraryName, members, moment] = process.argv.slice(2);
const library = LIBRARIES.find(({ name }) => name === libraryName);
const resource = `resource ${process.pid}`;
const users = await Promise.all(JSON.parse(members).map(([kind, ...args]) => library[kind](...args)));
const clients = users.map(({ client }) => client);
// An ioredis Cluster connects only to the nodes that it has used.
await Promise.all(clients.map((client) => client.get(resource)));
await sleep(50);

const realTimeout = setTimeout;
globalThis.setTimeout = (run, delayMs, ...args) => realTimeout(run, delayMs > 1_000 ? 600_000 : delayMs, ...args);
const load = () => import("../../../src/integrations/redlock-compat/index.ts");
if (moment === "after") await load();
const realTick = process.nextTick.bind(process);
// Jest spares Node's own modules, and Sinon does not. Without them, ioredis itself reads no reply, and
// the Sentinel client of node-redis stops at its next scan.
const needsNode = libraryName.startsWith("ioredis") || members.includes("sentinel");
const isSpared = () => needsNode && new Error().stack.split("\n")[3].includes("node:");
process.nextTick = Object.assign((...args) => isSpared() && realTick(...args), { clock: { _nextTick: realTick } });
const { Redlock } = await load();
await (await new Redlock(clients, { retryCount: 0 }).acquire([resource], 50_000)).release();
process.exit(0);
