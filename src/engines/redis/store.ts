/** The lease store in Redis: one script for each verb, each on one key for a name. scripts/queue/storage.lua has its form. */
import type { Clock } from "../../runtime/clock.ts";
import type { Client, Queue, Traits } from "../../core/contract/engine.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import type { Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "../../core/contract/lease-store.ts";
import type { RedisClient, SendOptions, Subscription } from "../../clients/redis/index.ts";
import { toEngineError } from "./errors.ts";
import { keyOf, nameOf, patternOf } from "./keys.ts";
import { describeClient, limitArgument, passOnWakeup, readAnswers, toAnswer, toQueue } from "./replies.ts";
import { ScriptBatches, type SharedScript } from "./script-batches.ts";
import { ScriptRunner, type Replication } from "./script-runner.ts";
import { loadScripts, type Scripts } from "./scripts.ts";
import { checkServer } from "./server-check.ts";

export interface RedisStoreOptions extends Replication {
  readonly connect: () => Promise<RedisClient>;
  readonly clock: Clock;
  readonly prefix: string;
  readonly rememberMs: number;
}

/** What there is once the store is open. */
interface Opened {
  readonly runner: ScriptRunner;
  readonly scripts: Scripts;
  readonly events: StoreEvents;
  readonly batches: ScriptBatches;
  readonly request: SharedScript;
  readonly release: SharedScript;
}

/** Most names in one script: enough to save commands, few enough not to hold up other clients of the server. */
const LARGEST_SCRIPT = 100;
/** Renewing does not keep the process alive. */
const BACKGROUND: SendOptions = { background: true };
const CHANNEL_BYTES = 9;

export class RedisStore implements LeaseStore {
  readonly traits: Traits;
  readonly #options: RedisStoreOptions;
  /** Where this process receives its wake-ups. */
  readonly #channel: string;
  #redis: RedisClient | undefined;
  #opened: Opened | undefined;
  #subscription: Subscription | undefined;
  #client: Client | undefined;
  #channelAndClient = "";

  constructor(options: RedisStoreOptions) {
    this.#options = options;
    const id = Buffer.from(options.clock.randomBytes(CHANNEL_BYTES)).toString("base64url");
    this.#channel = `${options.prefix}wakeup:${id}`;
    this.traits = {
      engine: "redis",
      fair: true,
      shared: true,
      limits: true,
      steal: true,
      minHold: true,
      handOver: true,
      lease: "lease",
      wakeups: "push",
      scope: "network",
      survivesRestart: true,
      survivesFailover: options.minReplicas > 0,
      survivesClockJump: false,
    };
  }

  async open(events: StoreEvents): Promise<void> {
    try {
      const redis = await this.#options.connect();
      this.#redis = redis;
      await redis.connect();
      await checkServer(redis);
      // With `minReplicas` a wake-up only says that the master has granted: the renewal that follows waits for the replicas.
      const confirming = { ...events, granted: (requestId: string) => events.check(requestId) };
      const heeded = this.#options.minReplicas === 0 ? events : confirming;
      this.#opened = this.#prepare(redis, heeded);
      let first = true;
      this.#subscription = await redis.subscribe(this.#channel, {
        message: (text) => passOnWakeup(text, heeded),
        subscribed: () => {
          if (!first) events.checkAll();
          first = false;
        },
      });
    } catch (error) {
      await this.close();
      throw toEngineError(error);
    }
  }

  async request(request: LeaseRequest): Promise<Answer> {
    const { name, requestId, ttlMs, pendingTtlMs, client, value } = request;
    const { runner, batches, request: script } = this.#open;
    const { reply, replicated } = await batches.call(
      script,
      value === undefined ? this.#describe(client) : `${this.#channel} ${describeClient(client, value)}`,
      this.#key(name),
      [
        requestId,
        String(ttlMs),
        String(pendingTtlMs),
        String(request.minHoldMs),
        limitArgument(request.mode, request.limit),
        request.steal ? "s" : request.wait ? "w" : "n",
      ],
    );
    const answer = toAnswer(reply, ttlMs, pendingTtlMs);
    if (answer.state !== "held" || replicated) return answer;
    await this.withdraw(name, requestId);
    throw runner.tooFewReplicas();
  }

  async renew(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    const answers: Answer[] = [];
    await Promise.all(
      this.#split(renewals.map((renewal, index) => ({ ...renewal, index }))).map(async (together) => {
        const answered = await this.#renewTogether(together);
        for (const [n, { index }] of together.entries())
          answers[index] = answered[n] ?? { state: "gone", reason: "expired" };
      }),
    );
    return answers;
  }

  release(name: string, requestId: string): Promise<void> {
    return this.#remove(name, requestId, "1");
  }

  withdraw(name: string, requestId: string): Promise<void> {
    return this.#remove(name, requestId, "0");
  }

  async inspect(name: string): Promise<Queue> {
    const { runner, scripts, events } = this.#inOrder();
    const reply = await runner.runAgain(scripts.inspect, [this.#key(name)], [this.#channel, "q"]);
    const [fields] = readAnswers(reply, 1, events) as readonly [readonly unknown[]];
    return toQueue(fields);
  }

  async *names(start: string): AsyncIterable<string> {
    const { redis } = this.#inOrder().runner;
    const prefix = redis.keyPrefix + this.#options.prefix;
    const seen = new Set<string>(); // SCAN may show a key twice
    try {
      for await (const keys of redis.scan(patternOf(prefix, start))) {
        const names = keys.map((key) => nameOf(prefix, key)).filter((name) => name !== undefined);
        const fresh = [...new Set(names)].filter((name) => !seen.has(name));
        for (const name of fresh) seen.add(name);
        yield* await this.#onlyHeld(fresh);
      }
    } catch (error) {
      throw toEngineError(error);
    }
  }

  async evict(name: string, token: bigint, graceMs = 0): Promise<boolean> {
    const { runner, scripts, events } = this.#inOrder();
    const callNumber = -1 - Buffer.from(this.#options.clock.randomBytes(6)).readUIntBE(0, 6);
    const args = [this.#channel, String(graceMs), String(callNumber)];
    const reply = await runner.runAgain(scripts.evict, [this.#key(name)], [String(token), ...args]);
    return Number(readAnswers(reply, 1, events)[0]) === 1;
  }

  async takeOver(request: LeaseRequest, token: bigint): Promise<Answer> {
    const { name, requestId, ttlMs, pendingTtlMs, minHoldMs } = request;
    const { runner, scripts, events } = this.#inOrder();
    const args = [String(token), requestId, String(ttlMs), String(minHoldMs)];
    const client = this.#describe(request.client);
    const written = await runner.runReplicated(scripts.takeOver, [this.#key(name)], [client, ...args]);
    // Asked again, it only waits for the replicas.
    if (!written.replicated) throw runner.tooFewReplicas();
    return toAnswer(readAnswers(written.reply, 1, events)[0], ttlMs, pendingTtlMs);
  }

  async close(): Promise<void> {
    this.#subscription?.close();
    await this.#redis?.close();
    this.#redis = undefined;
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor.ts")).diagnose(this.#options, this.#channel);
  }

  #prepare(redis: RedisClient, events: StoreEvents): Opened {
    const { rememberMs } = this.#options;
    const scripts = loadScripts({ rememberMs, cluster: redis.cluster });
    const runner = new ScriptRunner(redis, this.#options);
    const request: SharedScript = {
      run: (keys, args) => runner.runReplicated(scripts.request, keys, args),
      readAnswers: (reply, count) => readAnswers(reply, count, events),
    };
    const release: SharedScript = {
      run: async (keys, args) => ({ reply: await runner.run(scripts.release, keys, args), replicated: true }),
      readAnswers: (reply) => readAnswers(reply, 1, events), // one for all calls
    };
    return { runner, scripts, events, batches: new ScriptBatches(!redis.cluster), request, release };
  }

  get #open(): Opened {
    if (this.#opened === undefined) throw new Error("the store has not been opened");
    return this.#opened;
  }

  /** For a command that must not overtake the requests and releases made before it. */
  #inOrder(): Opened {
    this.#open.batches.flush();
    return this.#open;
  }

  #key(name: string): string {
    return keyOf(this.#options.prefix, name);
  }

  /** The last argument of a request. A lock manager always has the same client. */
  #describe(client: Client): string {
    if (client !== this.#client) {
      this.#client = client;
      this.#channelAndClient = `${this.#channel} ${describeClient(client)}`;
    }
    return this.#channelAndClient;
  }

  async #remove(name: string, requestId: string, keepsMinHold: "0" | "1"): Promise<void> {
    const { batches, release } = this.#open;
    await batches.call(release, this.#channel, this.#key(name), [requestId, keepsMinHold]);
  }

  async #renewTogether(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    const { runner, scripts, events } = this.#inOrder();
    const [first = "", ...keys] = renewals.map(({ name }) => this.#key(name));
    const args = renewals.flatMap(({ requestId, ttlMs, pendingTtlMs }) => [
      requestId,
      String(ttlMs),
      String(pendingTtlMs),
    ]);
    const written = await runner.runReplicated(scripts.renew, [first, ...keys], [this.#channel, ...args], BACKGROUND);
    if (!written.replicated) throw runner.tooFewReplicas();
    const replies = readAnswers(written.reply, renewals.length, events);
    return renewals.map(({ ttlMs, pendingTtlMs }, n) => toAnswer(replies[n], ttlMs, pendingTtlMs));
  }

  /** Splits a list into what one script may have: in a Cluster one name, because the slots may stand on different nodes. */
  #split<T extends { readonly name: string }>(list: readonly T[]): T[][] {
    const { redis } = this.#open.runner;
    const groups = redis.cluster ? [...Map.groupBy(list, ({ name }) => name).values()] : [list];
    return groups.flatMap((group) =>
      Array.from({ length: Math.ceil(group.length / LARGEST_SCRIPT) }, (_, n) =>
        group.slice(n * LARGEST_SCRIPT, (n + 1) * LARGEST_SCRIPT),
      ),
    );
  }

  /** Leaves out names that nobody holds: their keys only remember the last token. */
  async #onlyHeld(names: readonly string[]): Promise<string[]> {
    const { runner, scripts, events } = this.#open;
    const held = await Promise.all(
      this.#split(names.map((name) => ({ name }))).map(async (group) => {
        const [first = "", ...keys] = group.map(({ name }) => this.#key(name));
        const reply = await runner.runAgain(scripts.inspect, [first, ...keys], [this.#channel, "n"]);
        const holders = readAnswers(reply, group.length, events).map(Number);
        return group.filter((_, n) => (holders[n] ?? 0) > 0).map(({ name }) => name);
      }),
    );
    return held.flat();
  }
}
