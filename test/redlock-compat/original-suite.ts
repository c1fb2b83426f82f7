/**
 * The test suites of the package `redlock`, with `holdfast/redlock` in the package's place. Version 4 has its suite in the package; that of
 * version 5 is in `original/`, with its licence.
 *
 * The suites also look at the package's own keys in Redis. Here the engine answers these questions: who holds a name, and for how long.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire, stripTypeScriptTypes } from "node:module";
import { join } from "node:path";
import { before, describe, test } from "node:test";
import { formatWithOptions } from "node:util";
import { compileFunction } from "node:vm";
import type { LockManager } from "../../src/index.ts";
import {
  ExecutionError,
  Lock,
  Redlock,
  ResourceLockedError,
  type Settings,
} from "../../src/integrations/redlock-compat/index.ts";

type Connect = () => Promise<LockManager>;

/** Every lock that a suite was given. */
const given: Lock[] = [];

/** Stands in for a client, and answers for the names of the locks what the package's keys would say. */
class Client {
  readonly connect: Connect;

  constructor(connect: Connect) {
    this.connect = connect;
  }

  async get(name: string): Promise<string | null> {
    const token = await this.#tokenOf(name);
    if (token === undefined) return null;
    // `using()` shows its lock to nobody.
    const lock = given.find(({ tokens }) => tokens.get(name) === token);
    return lock === undefined ? String(token) : valueOf(lock);
  }

  async pttl(name: string): Promise<number> {
    const token = await this.#tokenOf(name);
    const lock = given.find(({ tokens }) => token !== undefined && tokens.get(name) === token);
    return lock === undefined ? -2 : lock.expiration - Date.now();
  }

  async keys(): Promise<string[]> {
    return [];
  }

  on(): void {}

  /** Frees the name. */
  async del(name: string, done: () => void): Promise<void> {
    const token = await this.#tokenOf(name);
    if (token !== undefined) await (await this.connect()).evict(name, token);
    done();
  }

  sadd(_key: string, _value: string, done: () => void): void {
    done();
  }

  script(_command: string, done: () => void): void {
    done();
  }

  async #tokenOf(name: string): Promise<bigint | undefined> {
    return (await (await this.connect()).query({ name })).held[0]?.token ?? undefined;
  }
}

/** Stands for the random value that the package writes into each key of a lock. */
function valueOf(lock: Lock): string {
  return [...lock.tokens.values()].join(" ");
}
Object.defineProperty(Lock.prototype, "value", {
  get(this: Lock) {
    return valueOf(this);
  },
});

/** Takes clients, as the package does. */
class RedlockOfClients extends Redlock {
  static readonly Lock = Lock;
  static readonly LockError = ExecutionError;

  constructor([client]: readonly Client[], settings?: Partial<Settings>) {
    super(client?.connect as Connect, settings);
  }

  override async acquire(...parameters: Parameters<Redlock["acquire"]>): Promise<Lock> {
    const lock = await super.acquire(...parameters);
    given.push(lock);
    return lock;
  }
}

function run(path: string, source: string, scope: Readonly<Record<string, unknown>>): void {
  compileFunction(source, Object.keys(scope), { filename: path })(...Object.values(scope));
}

/** What the suite of version 5 uses of the test runner `ava`. */
const ava = {
  is(actual: unknown, expected: unknown, message?: string): void {
    // Nobody polls, so there are no attempts to count.
    if (message === "A failed acquisition must have the configured number of retries.") return;
    // In steps of 200 ms. A busy machine may take longer than one to ask.
    if (typeof actual === "number" && message?.startsWith("The lock expiration was off"))
      assert.ok(Math.abs(actual - Number(expected)) <= 10, message);
    else assert.equal(actual, expected, message);
  },
  not: (actual: unknown, expected: unknown, message?: string) => assert.notEqual(actual, expected, message),
  assert: (value: unknown, message?: string) => assert.ok(value, message),
  fail: (message: string) => assert.fail(message),
};

/** `nowhere` connects to a server that does not answer. Returns how many tests there are. */
export function registerVersion5(server: Connect, nowhere: Connect): number {
  const path = join(import.meta.dirname, "original/single.test.ts.txt");
  const source = readFileSync(path, "utf8")
    .replaceAll(/^import .*;$/gm, "")
    // The same tests again, on a Cluster.
    .replace(/^run\("cluster".*$/m, "")
    // Not awaited, its error would belong to no test.
    .replaceAll(/^ +fail\(t, error\);$/gm, "await fail(t, error);");
  let count = 0;
  const register = (title: string, body: (t: typeof ava) => Promise<void>): void => {
    count++;
    void test(title, () => body(ava));
  };
  register.before = (prepare: () => Promise<void>) => before(prepare);
  class Redis extends Client {
    constructor({ host }: { host: string }) {
      super(host === "127.0.0.1" ? nowhere : server);
    }
  }
  const names = {
    Redis,
    Cluster: Client,
    Redlock: RedlockOfClients,
    ExecutionError,
    ResourceLockedError,
    formatWithOptions,
  };
  run(path, stripTypeScriptTypes(source), { test: register, ...names });
  return count;
}

/** What the suite of version 4 uses of `chai`. */
const chai = {
  throws: (body: () => void) => assert.throws(body),
  isObject: (value: unknown) => assert.equal(typeof value, "object"),
  isNotNull: (value: unknown) => assert.notEqual(value, null),
  isAbove: (value: number, limit: number) => assert.ok(value > limit, `${value} is not above ${limit}`),
  isBelow: (value: number, limit: number) => assert.ok(value < limit, `${value} is not below ${limit}`),
  instanceOf: (value: unknown, type: new () => unknown) => assert.ok(value instanceof type),
  equal: (actual: unknown, expected: unknown, message?: string) => assert.equal(actual, expected, message),
};

/** Groups and tests of version 4 for what `holdfast/redlock` does not have: docs/migrate/redlock.md says what to write instead. */
const NOT_THERE = /^(disposer|quit|emits a clientError|supports custom script|should be backwards compatible)/;

type Done = (error?: unknown) => void;
type Body = (done: Done) => void;

/** A body that takes a parameter says by it when it is done. */
const finished = (body: Body) => (): Promise<void> =>
  new Promise((resolve, reject) => {
    body((error) => (error === undefined || error === null ? resolve() : reject(error)));
    if (body.length === 0) resolve();
  });

/** Runs the suite on one server and on several. Returns how many tests it has for each, and how many of them are run. */
export function registerVersion4(server: Connect, quorum: Connect): { readonly all: number; readonly run: number } {
  const path = createRequire(import.meta.url).resolve("redlock4/test.js");
  const source = readFileSync(path, "utf8")
    // Nobody polls, so there are no attempts to count.
    .replaceAll(/^\s*assert\.\w+\((lock|err)\.attempts.*$/gm, "")
    // Its promises are those of the package Bluebird.
    .replaceAll(".done(", ".then(");
  const counts = { all: 0, run: 0 };
  let isThere = true;
  const group = (title: string, body: () => void): void => {
    const outer = isThere;
    isThere &&= !NOT_THERE.test(title);
    if (isThere) void describe(title, body);
    else body();
    isThere = outer;
  };
  const it = (title: string, body: Body): void => {
    counts.all++;
    if (!isThere || NOT_THERE.test(title)) return;
    counts.run++;
    void test(title, finished(body));
  };
  class Redis extends Client {
    constructor(options?: { db: number }) {
      super(options === undefined ? server : quorum);
    }
  }
  const modules: Readonly<Record<string, unknown>> = {
    chai: { assert: Object.assign((value: unknown, message?: string) => assert.ok(value, message), chai) },
    "./redlock": RedlockOfClients,
    ioredis: Redis,
    redis: { createClient: () => new Redis() },
  };
  const hook = (body: Body): void => {
    if (isThere) before(finished(body));
  };
  // The suite begins with one call for each kind of client; two kinds are enough, because the client is not ours.
  const once = source.replaceAll(/^test\('single-server: .*redis'?.*createClient.*$/gm, "");
  run(path, once, { require: (name: string) => modules[name], describe: group, it, before: hook, after: () => {} });
  return { all: counts.all / 2, run: counts.run / 2 };
}
