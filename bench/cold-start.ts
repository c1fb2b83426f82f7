/** What a new process pays to import a library, connect to Redis and lock once, the files that it loads, and its size as a bundle. */
import { execFileSync } from "node:child_process";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryDirectory } from "../servers/exit-cleanup.ts";
import { startRedis } from "../servers/redis.ts";
import { bundle, SLIM_REDIS_PROGRAM } from "./bundle-size.ts";
import { rounds } from "./effort.ts";
import { interleave, median, ratio, rounded, type Table } from "./harness.ts";
import { CURRENT, packageOf, PREVIOUS } from "./libraries/holdfast.ts";

const ROUNDS = 11;
const DRIVERS = ["ioredis", "redis", "pg", "postgres", "mysql2"];

const HOLDFAST = `import { connect } from "holdfast";
  await (await (await connect(process.env.LOCKS_URL)).acquire("cold")).release();`;
const IOREDIS = `import { Redis } from "ioredis"; const client = new Redis(process.env.LOCKS_URL);`;

/** Plain JavaScript, because stripping types would cost more than some of the libraries. */
const PEERS: Readonly<Record<string, string>> = {
  "redlock 4": `${IOREDIS} import Redlock from "redlock4";
    await (await new Redlock([client]).acquire("cold", 30_000)).unlock();`,
  "redlock 5": `${IOREDIS} import Redlock from "redlock5";
    await (await new Redlock([client]).acquire(["cold"], 30_000)).release();`,
  "redlock-universal": `${IOREDIS} import { createLock, IoredisAdapter } from "redlock-universal";
    const lock = createLock({ adapter: new IoredisAdapter(client), key: "cold" });
    await lock.release(await lock.acquire());`,
  "redis-semaphore": `${IOREDIS} import { Mutex } from "redis-semaphore";
    const mutex = new Mutex(client, "cold"); await mutex.acquire(); await mutex.release();`,
  verrou: `${IOREDIS} import { Verrou } from "@verrou/core"; import { redisStore } from "@verrou/core/drivers/redis";
    const locks = new Verrou({ default: "main", stores: { main: { driver: redisStore({ connection: client }) } } });
    await locks.createLock("cold", 30_000).run(async () => {});`,
  "simple-redis-mutex": `import { createClient } from "redis"; import { lock } from "simple-redis-mutex";
    await (await lock(await createClient({ url: process.env.LOCKS_URL }).connect(), "cold"))();`,
};

const REPORT = `const { user, system } = process.cpuUsage();
  process.getBuiltinModule("node:fs").writeSync(1, JSON.stringify([(user + system) / 1000, performance.now()]));
  process.exit();`;

/** Preloaded in a run of its own, because the hook slows every import. */
const COUNT_FILES = `import { writeSync } from "node:fs"; import { registerHooks } from "node:module";
  const files = new Set();
  registerHooks({ load(url, context, next) { if (/^file:.*(?<!main.mjs)$/.test(url)) files.add(url); return next(url, context); } });
  process.on("exit", () => writeSync(1, String(files.size)));`;

/** A project whose `node_modules` has `links`, so that every library is resolved as an installed package. */
async function project(links: Readonly<Record<string, string>>): Promise<string> {
  const { path } = await temporaryDirectory("cold-start");
  mkdirSync(join(path, "node_modules"));
  for (const [name, target] of Object.entries(links)) symlinkSync(target, join(path, "node_modules", name), "junction");
  return path;
}

export async function coldStart(): Promise<Table> {
  const linked = (root: string, ...names: string[]): [string, string][] =>
    names.map((name) => [name, join(import.meta.dirname, root, "node_modules", name)]);
  const hoisted = ["ioredis", "redis", "redlock4", "redlock5", "redlock-universal", "redis-semaphore"];
  const peers = await project(
    Object.fromEntries([...linked("..", ...hoisted, "simple-redis-mutex"), ...linked(".", "@verrou")]),
  );
  const release = async (name: string, bundled: string) => {
    const directory = await project({ holdfast: await packageOf(name) });
    return { name, directory, code: HOLDFAST, bundled };
  };
  const contenders = [
    await release(CURRENT, SLIM_REDIS_PROGRAM),
    await release(PREVIOUS, SLIM_REDIS_PROGRAM),
    ...Object.entries(PEERS).map(([name, code]) => ({ name, directory: peers, code, bundled: code })),
    { name: "Baseline: an empty program", directory: peers, code: "", bundled: undefined },
  ];

  const server = await startRedis({ open: true });
  const { NODE_COMPILE_CACHE: _, ...inherited } = process.env;
  const env = { ...inherited, LOCKS_URL: server.url };
  const execute = (directory: string, code: string, ...flags: string[]): unknown => {
    const file = join(directory, "main.mjs");
    writeFileSync(file, code);
    return JSON.parse(execFileSync(process.execPath, [...flags, file], { env, encoding: "utf8", timeout: 30_000 }));
  };
  // This run also loads the scripts and the file cache.
  const preload = `--import=data:text/javascript,${encodeURIComponent(COUNT_FILES)}`;
  const files = contenders.map(({ directory, code }) =>
    Number(execute(directory, `${code}\nprocess.exit();`, preload)),
  );
  const results = await interleave(
    contenders,
    rounds(ROUNDS),
    async ({ directory, code }) => execute(directory, `${code}\n${REPORT}`) as number[],
  );
  await server.stop();

  const cpuMs = results.map((each) => each.map(([ms = NaN]) => ms));
  const lightest = cpuMs.slice(2, -1).sort((a, b) => median(a) - median(b))[0] ?? [];
  const table = [["Import, connect and lock once", "CPU, ms", "Elapsed, ms", "Loaded files", "Bundle, kB"]];
  for (const [index, { name, directory, bundled }] of contenders.entries()) {
    const bytes = bundled === undefined ? NaN : Buffer.byteLength(await bundle(bundled, directory, DRIVERS));
    const elapsedMs = results[index]?.map(([, ms = NaN]) => ms) ?? [];
    table.push([
      name,
      ...[median(cpuMs[index] ?? []), median(elapsedMs), files[index] ?? NaN, bytes / 1_000].map(rounded),
    ]);
  }
  const ratios = [CURRENT, PREVIOUS].map((name, index) => [
    `**${name} ÷ best peer**`,
    ratio(cpuMs[index] ?? [], lightest),
    "",
    "",
    "",
  ]);
  return [...table, ...ratios];
}
