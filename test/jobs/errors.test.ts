/** What the warning and the history say about the error of a job. */
import assert from "node:assert/strict";
import { exec, execFile, execFileSync, execSync } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { freePort } from "../../servers/free-port.ts";
import { describeJob } from "../../src/index.ts";
import { createFleet, HOUR } from "./replicas.ts";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc");

/** Lets a scheduled run throw the error of `work`. Resolves to its stored message, which the warning must contain. */
async function storedMessage(work) {
  const error = await (async () => await work())().then(assert.fail, (thrown) => thrown);
  const { clock, start, messages } = createFleet();
  const { locks } = await start({ onError: undefined }, () => Promise.reject(error));
  await clock.advance(HOUR);
  const { message } = (await describeJob(locks, "job")).lastRun.error;
  assert.deepEqual(
    messages.map((each) => each.split(" failed: ").slice(1).join(" failed: ")),
    [message],
  );
  return message;
}

test("a refused connection to a host with two addresses has both reasons", async () => {
  const port = await freePort();
  const addresses = [
    { address: "127.0.0.1", family: 4 },
    { address: "::ffff:127.0.0.1", family: 6 },
  ];
  const lookup = (_host, _options, done) => done(null, addresses);
  const message = await storedMessage(() => once(connect({ host: "localhost", port, lookup }), "connect"));
  assert.match(message, /^connect ECONNREFUSED 127\.0\.0\.1:\d+; connect E\w+ ::ffff:127\.0\.0\.1:\d+/);
});

test("only an error without a message is explained by the errors within it", async () => {
  const refused = new AggregateError([new Error("a"), new Error("password=b")]);
  const cyclic = Object.assign(new Error(), { code: "ELOOP" });
  cyclic.cause = cyclic;
  for (const [error, expected] of [
    [refused, "a; password=***"],
    [new Error("", { cause: refused }), "a; password=***"],
    [Object.assign(new Error(), { original: refused }), "a; password=***"],
    [runInNewContext("new AggregateError([new Error('a')])"), "a"],
    [cyclic, "ELOOP"],
    [new Error("safe", { cause: refused }), "safe"],
    [new AggregateError([refused], "safe"), "safe"],
  ])
    assert.equal(await storedMessage(() => Promise.reject(error)), expected);
});

test(
  "the arguments of a child process are omitted, and its output stays",
  { skip: process.platform === "win32" },
  async () => {
    const script = "echo denied >&2; exit 2";
    const wrapped = (cause) => Promise.reject(new Error(`backup: ${cause.message}`, { cause }));
    const copied = ({ message }) => Promise.reject(new Error(`backup: ${message}`));
    for (const secret of ["-pSECRET", "key\nSECRET"]) {
      const [words, line] = [["-c", script, secret], `sh -c '${script}' '${secret}'`];
      for (const [work, expected] of [
        [() => promisify(execFile)("sh", words), "Command failed: sh *** denied"],
        [() => promisify(exec)(line), "Command failed: sh *** denied"],
        [() => new Promise((_, reject) => execFile("sh", words, reject)), "Command failed: sh *** denied"],
        [() => execFileSync("sh", words, { stdio: "pipe" }), "Command failed: sh *** denied"],
        [() => execSync(line, { stdio: "ignore" }), "Command failed: sh ***"],
        [() => execSync(`KEY=SECRET ${line}`, { stdio: "pipe", encoding: "utf8" }), "Command failed: *** denied"],
        [() => promisify(exec)(line).catch(wrapped), "backup: Command failed: sh *** denied"],
        [() => promisify(execFile)("sh", words).catch(copied), "backup: Command failed: sh ***"],
      ])
        assert.equal(await storedMessage(work), expected);
    }
  },
);

test("the arguments are also omitted from a report of execa, or a copied one", async () => {
  for (const report of [
    "Command failed",
    "Command failed with exit code 2",
    "Command failed with ENOENT",
    "Command's stdout was larger than 100 characters",
    "Command timed out after 5000 milliseconds",
    "Command was killed with SIGTERM (Termination)",
  ]) {
    const commands = { command: "mysqldump -pSECRET WORD", escapedCommand: "mysqldump '-pSECRET WORD'" };
    const error = Object.assign(new Error(`${report}: ${commands.escapedCommand}\n\ndenied`), commands);
    assert.equal(await storedMessage(() => Promise.reject(error)), `${report}: mysqldump *** denied`);
    assert.equal(await storedMessage(() => Promise.reject(new Error(error.message))), `${report}: mysqldump ***`);
  }
});

test("a thrown value is described without calling its getters", async () => {
  const value = {
    get body() {
      throw new Error("already read");
    },
  };
  assert.equal(await storedMessage(() => Promise.reject(value)), "{ body: [Getter] }");
});

test("the arguments are omitted from a thrown value that is no error", async () => {
  const message = "Command failed: mysqldump -pSECRET \\\n--key SECRET\ndenied";
  for (const value of [
    message,
    `error:\n${message}`,
    { code: 2, message },
    [new Error(message)],
    { cmd: "mysqldump -pSECRET" },
  ]) {
    const stored = await storedMessage(() => Promise.reject(value));
    assert.deepEqual([stored.includes("mysqldump ***"), stored.includes("SECRET")], [true, false], stored);
  }
});

test("warnings do not keep long messages in the heap", async () => {
  const { clock, start, messages } = createFleet();
  const warnings = [];
  const heapMb = () => (collect(), process.memoryUsage().heapUsed / 1e6);
  await start({ onError: undefined, onWarning: (warning) => warnings.push(warning) }, () =>
    Promise.reject(new Error(Buffer.alloc(500_000, "x").toString())),
  );
  const beforeMb = heapMb();
  await clock.advance(40 * HOUR);
  assert.deepEqual([warnings.length, messages], [40, []]);
  assert.ok(heapMb() - beforeMb < 10);
  assert.ok(warnings.every(({ message }) => message.length < 1_100));
});
