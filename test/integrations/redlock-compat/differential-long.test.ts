/** The packed package against the installed `redlock` 4 and 5: the same results, the same types, and a mixed fleet. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { Redis } from "ioredis";
import { startRedis } from "../../../servers/redis.ts";
import { installHoldfast, ROOT } from "../../consumers/packed.ts";
import { sample } from "../../support/extent.ts";
import { SCENARIOS } from "./scenarios.ts";

const OURS = { 4: "holdfast/redlock/v4", 5: "holdfast/redlock" };
const folder = mkdtempSync(join(tmpdir(), "holdfast-redlock-"));
const require = createRequire(join(folder, "index.js"));
const node = (...args) => promisify(execFile)(process.execPath, args, { cwd: folder });
const opened = [];
let servers = [];
let imported;

before(async () => {
  await installHoldfast(folder, ["redlock4", "redlock5", "ioredis", "@types"]);
  writeFileSync(join(folder, "load.mjs"), "export default (name) => import(name);\n");
  imported = (await import(pathToFileURL(join(folder, "load.mjs")).href)).default;
  servers = await Promise.all([0, 1, 2].map(() => startRedis()));
});
after(async () => {
  for (const client of opened) client.disconnect();
  await Promise.all(servers.map((server) => server.stop()));
  rmSync(folder, { recursive: true, force: true });
});

/** The ES module of version 5, the CommonJS form of version 4, and a key prefix that no other subject uses. */
async function subject(name, version, count) {
  const module = version === 4 ? require(name) : await imported(name);
  const Redlock = version === 4 ? module : module.default;
  const clients = servers
    .slice(0, count)
    .map(({ adminUrl }) => new Redis(adminUrl, { keyPrefix: `${name} ${count}:` }));
  opened.push(...clients);
  const make = (settings = { retryCount: 1_000, retryDelay: 30, retryJitter: 5 }) => new Redlock(clients, settings);
  // Version 5 resends a missing script, and later commands to a slow server would overtake it.
  for (const { value } of Object.values(make().scripts ?? {}))
    await Promise.all(clients.map((client) => client.script("LOAD", value)));
  await make().release(await make().acquire(["first use"], 50_000));
  return { module, Redlock, clients, make, version };
}

for (const version of [4, 5]) {
  for (const count of sample([3, 2, 1])) {
    void describe(`version ${version} on ${count} of 3 servers`, { concurrency: true }, () => {
      let subjects;
      before(
        async () =>
          (subjects = await Promise.all(
            [OURS[version], `redlock${version}`].map((name) => subject(name, version, count)),
          )),
      );
      for (const [key, scenario] of Object.entries(SCENARIOS[version])) {
        void test(key, async () => {
          const [ours, theirs] = await Promise.all(subjects.map((each) => scenario({ ...each, key })));
          assert.deepEqual(ours, theirs);
        });
      }
    });
  }
}

test("require returns the class with every export, also from the CommonJS copy", async () => {
  const program = `
    const assert = require("node:assert");
    const [name, ...names] = process.argv.slice(1), Redlock = require(name);
    assert(Redlock.prototype.acquire && Redlock.default === Redlock && Redlock.Redlock === Redlock);
    for (const each of names) assert.equal(typeof Redlock[each], "function", each);`;
  for (const name of Object.values(OURS)) {
    const names = Object.keys(await imported(name)).filter((each) => each !== "module.exports");
    await node("-e", program, name, ...names);
    await node("--no-experimental-require-module", "-e", program, name, ...names);
  }
});

test("typed programs compile with either package, as ES modules and as CommonJS", async () => {
  const files = [4, 5].flatMap((version) => {
    const source = readFileSync(join(import.meta.dirname, `typed-v${version}.txt`), "utf8");
    const ours = source.replaceAll("PACKAGE", OURS[version]);
    const theirs = source.replaceAll("PACKAGE", version === 4 ? "redlock" : "./node_modules/redlock5/dist/index.js");
    const required =
      version === 4 ? ours.replace(/import Redlock from (".*");/, "import Redlock = require($1);") : ours;
    return Object.entries({ "ours.mts": ours, "ours.cts": ours, "required.cts": required, "theirs.mts": theirs }).map(
      ([name, text]) => {
        writeFileSync(join(folder, version + name), text);
        return version + name;
      },
    );
  });
  for (const name of ["previous.mts", "previous.cts"]) {
    writeFileSync(join(folder, name), readFileSync(join(import.meta.dirname, "typed-previous.txt")));
    files.push(name);
  }
  const options = [
    "--noEmit",
    "--singleThreaded",
    "--strict",
    "--skipLibCheck",
    "--module",
    "nodenext",
    "--types",
    "node",
  ];
  await node(join(ROOT, "node_modules/typescript/bin/tsc"), ...options, ...files).catch((error) =>
    assert.fail(error.stdout),
  );
});

const FLEETS = {
  "redlock 4, redlock 5 and both replacements": [
    ["redlock4"],
    ["redlock5"],
    [OURS[4]],
    [OURS[5], { retryCount: 5, retryDelay: 5, retryJitter: 5 }],
  ],
  "legacyKeys on and off": [[OURS[5]], [OURS[5], { legacyKeys: false }]],
};

for (const count of sample([3, 1])) {
  for (const [title, fleet] of Object.entries(FLEETS)) {
    test(`no lost update on ${count} of 3 servers: ${title}`, async () => {
      const rounds = 25;
      const urls = servers.slice(0, count).map(({ adminUrl }) => adminUrl);
      await servers[0].command("MSET", "counter", 0, "starting", fleet.length);
      const program = join(import.meta.dirname, "counter-program.ts");
      await Promise.all(
        fleet.map(([name, settings = {}]) =>
          node(program, folder, name, JSON.stringify(settings), String(rounds), ...urls),
        ),
      );
      assert.equal(Number(await servers[0].command("GET", "counter")), rounds * fleet.length);
    });
  }
}
