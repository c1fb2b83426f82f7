/** URL handling on every engine. Nothing here opens a connection. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import * as fc from "fast-check";
import { memory } from "../../src/engines/memory/index.ts";
import { engineForUrl } from "../../src/engines/registry.ts";
import { ConfigError, connect, EngineUnavailableError, registerEngine } from "../../src/index.ts";
import { SEED } from "../seed.ts";

const BASES = [
  "redis://h",
  "valkey://h",
  "redlock:redis://a,redis://b,redis://c",
  "postgres://h/d",
  "mysql://h/d",
  "zookeeper://h/r",
];

test("no generated URL leaks its password or fails with anything but ConfigError", async (t) => {
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  const noise = fc.string({
    unit: fc.constantFrom(..."/?#@%:&=,[] \n\\\"'é\0\ud800".split(""), "12", "%zz", "?tls=true&ca=", "?ssl="),
    maxLength: 3,
  });
  const scheme = fc.constantFrom(
    "redis",
    "rediss+cluster",
    "redis+sentinel",
    "redlock:redis",
    "postgres",
    "mysql",
    "zookeeper",
    "nope",
    "constructor",
    '"redis',
    "",
  );
  const slashes = fc.constantFrom("://", "://", "://", "://", ":/", ":");
  const tail = fc.constantFrom("127.0.0.1", "127.0.0.1:1/0", "[::1]:99999/d", "", "a,b/c?x=1", "a,redis://b,redis://c");
  let serial = 0;
  const property = fc.asyncProperty(
    scheme,
    slashes,
    noise,
    noise,
    tail,
    noise,
    async (name, mark, left, right, host, end) => {
      mock.resetCalls();
      // A new password each time, because an earlier one may be on the redaction list already.
      const error = await engineForUrl(`${name}${mark}user:${left}S3CRET${serial++}${right}@${host}${end}`).then(
        () => undefined,
        (reason) => reason,
      );
      assert.ok(error === undefined || error instanceof ConfigError, inspect(error));
      assert.doesNotMatch(inspect([error, mock.calls.map((call) => call.arguments)], { depth: 9 }), /S3CRET/i);
    },
  );
  await fc.assert(property, { seed: SEED, numRuns: 2_000 });
});

test("a part of a password that a driver mistakes for the host is redacted", async () => {
  await engineForUrl("zookeeper://user:a@Fragment/b@127.0.0.1");
  const cause = new Error("getaddrinfo ENOTFOUND fragment");
  assert.doesNotMatch(inspect(new EngineUnavailableError(cause.message, { cause })), /fragment/i);
});

for (const [index, base] of BASES.entries()) {
  test(`${base}: a near miss is an error, another parameter a warning, and quotes are named`, async (t) => {
    const { mock } = t.mock.method(process, "emitWarning", () => {});
    for (const query of ["tsl=true", "TLS=true", "conectTimeoutMs=1000"]) {
      await assert.rejects(engineForUrl(`${base}?${query}`), { code: "CONFIG", message: /Did you mean/ });
    }
    await engineForUrl(`${base}?vendor${index}=1`);
    assert.deepEqual(
      mock.calls.map((call) => call.arguments[1].code),
      ["HOLDFAST_UNKNOWN_PARAMETER"],
    );
    await assert.rejects(engineForUrl(`"${base}"`), /quotes/);
    await assert.rejects(engineForUrl(`${base}?tls=false&insecureTls=true`), { code: "CONFIG" });
  });
}

test("a third party can register a scheme, but not replace a built-in one", async () => {
  const urls = [];
  registerEngine("custom", (url) => (urls.push(url), memory()));
  await (await connect(" CUSTOM://x\n")).close();
  assert.deepEqual(urls, ["CUSTOM://x"]);
  for (const scheme of ["valkey", "sqlite", "custom:", ""])
    assert.throws(() => registerEngine(scheme, memory), { code: "CONFIG" });
});
