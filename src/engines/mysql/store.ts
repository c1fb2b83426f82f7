/**
 * The verbs of the queue on MySQL and MariaDB. Each is one file in `sql/`, sent in one packet, with one commit.
 *
 * A name that nobody waits for is locked and unlocked by one statement on its row: `lock.sql`, `unlock.sql`. As soon as somebody waits,
 * its requests stand in a queue. `request.sql` joins it. The waiter sleeps in `wait.sql` (`WakeupListener`). The holder leaves with
 * `hand-over.sql` or `release.sql`, which grant the next request and wake the waiter. `renew.sql` keeps both alive.
 */
import type { Queue, Traits } from "../../core/contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import type { Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "../../core/contract/lease-store.ts";
import { Sweeper } from "../../core/lease/sweeper.ts";
import type { Header, Result, Row } from "./client.ts";
import { Connections, type ConnectionsOptions } from "./connections.ts";
import { type Request, Requests, withWakeupLock } from "./requests.ts";
import { behind, bytes, entryOf, headerOf, micros, requestValues, rowsOf, text, tokenOf } from "./rows.ts";
import type { ServerInfo } from "./server-info.ts";
import { type Packet, packet, preparedPacket, type Values, type Verb } from "./statements.ts";
import { sweepPage, type SweepTools } from "./sweep-page.ts";
import { WakeupListener } from "./wakeup-listener.ts";

const NAMES_PAGE = 500;
/** Renewals of one transaction: it locks their names until it commits. */
const RENEWED_AT_A_TIME = 200;
/** What lock.sql answers instead of a token: somebody holds the name or waits for it; and no second request fits beside the holder. */
const TAKEN = 0n;
const NO_ROOM = 1n;
const NO_WAKEUP_LOCK = "none";

export interface StoreOptions extends ConnectionsOptions {
  readonly waitingConnections: number;
  readonly rememberMs: number;
}

export class MysqlStore implements LeaseStore {
  readonly #options: StoreOptions;
  readonly #connections: Connections;
  readonly #sweeper: Sweeper;
  #server: ServerInfo | undefined;
  #listener: WakeupListener | undefined;
  #opened: Requests | undefined;

  constructor(options: StoreOptions) {
    this.#options = options;
    this.#connections = new Connections(options);
    const { clock, rememberMs } = options;
    const tools: SweepTools = {
      rememberMs,
      run: (verb, values) => this.#runBeside(verb, values, "forgetting unused names"),
      lookAfter: (name) => this.#lookAfter(name),
    };
    this.#sweeper = new Sweeper(clock, rememberMs, (after) => sweepPage(tools, after));
  }

  /** What the server allows is known once the store is open. */
  get traits(): Traits {
    return {
      engine: "mysql",
      fair: true,
      shared: true,
      limits: true,
      steal: true,
      minHold: true,
      handOver: true,
      lease: "lease",
      wakeups: this.#server?.namedLocks === false ? "recheck" : "push",
      scope: "network",
      survivesRestart: this.#server?.keepsCommits !== false,
      survivesFailover: false,
      survivesClockJump: false,
    };
  }

  async open(events: StoreEvents): Promise<void> {
    this.#server = await this.#connections.open();
    this.#listener = new WakeupListener({
      clock: this.#options.clock,
      connect: () => this.#connections.connect(),
      mostSessions: this.#server.namedLocks ? this.#options.waitingConnections : 0,
      isOurs: (lock) => this.#connections.queues.hold(lock),
      readGranted: async (requestIds) => {
        const results = await this.#runBeside("granted", { request_ids: requestIds.map(bytes) }, "looking for grants");
        return rowsOf(results, "granted");
      },
      events,
    });
    this.#opened = new Requests(events, this.#listener);
    this.#sweeper.start();
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor.ts")).diagnose(this.#options);
  }

  async request(request: LeaseRequest): Promise<Answer> {
    const { requestId, name, ttlMs } = request;
    const known = this.#requests.get(requestId);
    const own = known ?? this.#requests.add(request, this.#connections.queues.pick());
    own.commands = this.#connections.queues.pick(own.commands);
    const values = requestValues(request);
    if (known === undefined && !request.steal && this.#requests.lastSeen(name) !== "contended") {
      const token = await this.#lock(own, values, request.wait);
      if (token > NO_ROOM) return { state: "held", token, ttlMs };
      if (token === NO_ROOM && !request.wait) {
        this.#requests.end(requestId, false);
        return { state: "busy" };
      }
    }
    return await this.#join(own, request, values);
  }

  /** Locks a name that nobody holds. Answers the token, or what lock.sql says instead: a request that waits need not know more. */
  async #lock(own: Request, values: Values, waits: boolean): Promise<bigint> {
    const run = async (verb: Verb): Promise<Header> => {
      const results = await this.#connections.run(
        own.commands,
        (locks) => withWakeupLock(own, locks, (wakeup_lock) => preparedPacket(verb, { ...values, wakeup_lock })),
        `locking ${JSON.stringify(own.name)}`,
        bytes(own.name),
      );
      return headerOf(results.slice(-1));
    };
    if (this.#requests.lastSeen(own.name) === "free") {
      const { affectedRows, insertId } = await run("lock-known");
      if (affectedRows > 0) return BigInt(insertId);
      if (waits) return TAKEN;
    }
    return BigInt((await run("lock")).insertId);
  }

  /** Joins the queue of a name, or asks again how the request stands. */
  async #join(own: Request, request: LeaseRequest, values: Values): Promise<Answer> {
    const { requestId, name, steal } = request;
    own.queued = true;
    const results = await this.#connections.run(
      own.commands,
      (locks) => withWakeupLock(own, locks, (wakeup_lock) => packet("request", { ...values, wakeup_lock })),
      `asking for ${JSON.stringify(name)}`,
    );
    if (steal) this.#requests.checkName(name, requestId);
    this.#requests.tellGranted(rowsOf(results, "granted"), requestId);
    const [state] = rowsOf(results, "request");
    if (state !== undefined) return this.#requests.stateOf(requestId, state, request);
    this.#requests.end(requestId, false);
    return { state: "busy" };
  }

  async renew(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    const answers = new Map<string, Answer>();
    for (const alike of Map.groupBy(renewals, (each) => `${each.ttlMs} ${each.pendingTtlMs}`).values()) {
      for (let from = 0; from < alike.length; from += RENEWED_AT_A_TIME) {
        await this.#renewAlike(alike.slice(from, from + RENEWED_AT_A_TIME), answers);
      }
    }
    await this.#explainLosses(renewals, answers);
    return renewals.map((each) => answers.get(each.requestId) ?? { state: "gone", reason: "expired" });
  }

  /** Renews requests that all have the same TTLs. */
  async #renewAlike(alike: readonly Renewal[], answers: Map<string, Answer>, again = false): Promise<void> {
    const [first] = alike;
    if (first === undefined) return;
    const values = {
      names: [...new Set(alike.map((each) => each.name))].map(bytes),
      request_ids: alike.map((each) => bytes(each.requestId)),
      ttl_us: micros(first.ttlMs),
      pending_ttl_us: micros(first.pendingTtlMs),
    };
    const results = await this.#runBeside("renew", values, "renewing locks");
    for (const row of rowsOf(results, "holder")) {
      answers.set(text(row["request_id"]), { state: "held", token: tokenOf(row) ?? 0n, ttlMs: first.ttlMs });
    }
    for (const row of rowsOf(results, "request")) {
      const requestId = text(row["request_id"]);
      answers.set(requestId, this.#requests.stateOf(requestId, row, first));
    }
    // A lease ahead is over: whoever sees that looks after the queue, and then asks again.
    const overdue = alike.filter(({ requestId }) => {
      const answer = answers.get(requestId);
      return answer?.state === "pending" && answer.recheckMs !== null && answer.recheckMs <= 0;
    });
    if (again || overdue.length === 0) return;
    for (const name of new Set(overdue.map((each) => each.name))) await this.#lookAfter(bytes(name));
    for (const { requestId } of overdue) answers.delete(requestId);
    await this.#renewAlike(overdue, answers, true);
  }

  /** Completes the answers for requests that are in no queue any more. */
  async #explainLosses(renewals: readonly Renewal[], answers: Map<string, Answer>): Promise<void> {
    const lost = renewals.map((each) => each.requestId).filter((requestId) => !answers.has(requestId));
    if (lost.length === 0) return;
    const results = await this.#runBeside("losses", { request_ids: lost.map(bytes) }, "renewing locks");
    const reasons = new Map(rowsOf(results, "loss").map((row) => [text(row["request_id"]), text(row["reason"])]));
    for (const requestId of lost) {
      const reason = reasons.get(requestId);
      answers.set(requestId, {
        state: "gone",
        reason: reason === "stolen" || reason === "evicted" ? reason : "expired",
      });
      this.#wakeWaiters(requestId);
      this.#requests.end(requestId, true);
    }
  }

  /** Others may wait for the wake-up lock of a request that was lost or handed over. */
  #wakeWaiters(requestId: string): void {
    const { commands, wakeupLock = null } = this.#requests.get(requestId) ?? {};
    if (commands === undefined || wakeupLock === null) return;
    const build = (): Packet => packet("wake", { wakeup_lock: wakeupLock });
    // Should it fail, the session has ended, and its locks with it.
    this.#connections.run(commands, build, "waking waiters").catch(() => {});
  }

  async release(name: string, requestId: string): Promise<void> {
    await this.#leave(name, requestId, 1);
  }

  async withdraw(name: string, requestId: string): Promise<void> {
    await this.#leave(name, requestId, 0);
  }

  /** `keep`: 1 when a minimum hold goes on. */
  async #leave(name: string, requestId: string, keep: 0 | 1): Promise<void> {
    const own = this.#requests.get(requestId);
    const commands = this.#connections.queues.pick(own?.commands);
    const run = (build: () => Packet, itsName?: Uint8Array): Promise<readonly Result[]> =>
      this.#connections.run(commands, build, `releasing ${JSON.stringify(name)}`, itsName, true);
    const values = { name: bytes(name), request_id: bytes(requestId), keep };
    if (own?.queued !== true) {
      const unlock = await run(() => preparedPacket("unlock", values), values.name);
      if (headerOf(unlock).affectedRows > 0) {
        this.#requests.remember(name, "free");
        this.#requests.end(requestId, false);
        return;
      }
    }
    const leaving = { ...values, wakeup_lock: own?.wakeupLock ?? NO_WAKEUP_LOCK, ttl_us: 0 };
    let granted: readonly Row[] = [];
    let done = false;
    if (keep === 1 && own?.simple === true) {
      const handOver = await run(() => packet("hand-over", leaving));
      granted = rowsOf(handOver, "next");
      done = granted.every((row) => tokenOf(row) !== null);
    }
    if (!done) granted = rowsOf(await run(() => packet("release", leaving)), "granted");
    this.#requests.tellGranted(granted);
    this.#requests.remember(name, granted.length > 0 ? "contended" : "free");
    this.#requests.end(requestId, true);
  }

  /** Removes what has expired from the queue of a name, and grants who is next. */
  async #lookAfter(name: Uint8Array): Promise<void> {
    const nobody = { request_id: Buffer.alloc(0), keep: 0, wakeup_lock: NO_WAKEUP_LOCK, ttl_us: 0 };
    const results = await this.#runBeside("release", { name, ...nobody }, "looking after a queue");
    this.#requests.tellGranted(rowsOf(results, "granted"));
  }

  async inspect(name: string): Promise<Queue> {
    const results = await this.#run("inspect", { name: bytes(name) }, `reading the queue of ${JSON.stringify(name)}`);
    return rowsOf(results, "request").map(entryOf);
  }

  async *names(prefix: string): AsyncIterable<string> {
    const until = behind(prefix);
    for (let from = bytes(prefix); ;) {
      const results = await this.#run("names", { from, until, page: NAMES_PAGE }, "listing names");
      const names = rowsOf(results, "name").map((row) => text(row["name"]));
      yield* names;
      if (names.length < NAMES_PAGE) return;
      from = bytes(`${names.at(-1)}\0`);
    }
  }

  async evict(name: string, token: bigint, graceMs = 0): Promise<boolean> {
    const results = await this.#run(
      "evict",
      { name: bytes(name), token, grace_us: micros(graceMs) },
      `evicting the holder of ${JSON.stringify(name)}`,
    );
    if (rowsOf(results, "evicted").length === 0) return false;
    await this.#lookAfter(bytes(name));
    this.#requests.checkName(name);
    return true;
  }

  async takeOver(request: LeaseRequest, token: bigint): Promise<Answer> {
    const { requestId, name, ttlMs } = request;
    const own = this.#requests.get(requestId) ?? this.#requests.add(request, this.#connections.queues.pick());
    const values = { ...requestValues(request), token };
    const results = await this.#connections.run(
      own.commands,
      (locks) => withWakeupLock(own, locks, (wakeup_lock) => packet("take-over", { ...values, wakeup_lock })),
      `taking over ${JSON.stringify(name)}`,
    );
    const [holder] = rowsOf(results, "holder");
    const newToken = holder === undefined ? null : tokenOf(holder);
    if (newToken === null) {
      this.#requests.end(requestId, false);
      return { state: "gone", reason: "expired" };
    }
    own.queued = holder?.["queued"] === 1;
    return { state: "held", token: newToken, ttlMs };
  }

  async close(): Promise<void> {
    this.#sweeper.stop();
    this.#listener?.close();
    this.#connections.close();
  }

  #run(verb: Verb, values: Values, doing: string): Promise<readonly Result[]> {
    return this.#connections.run(this.#connections.queues.pick(), () => packet(verb, values), doing);
  }

  /** Over the connection for renewals, beside the commands of callers. */
  #runBeside(verb: Verb, values: Values, doing: string): Promise<readonly Result[]> {
    return this.#connections.run(this.#connections.queues.renewals, () => packet(verb, values), doing);
  }

  get #requests(): Requests {
    if (this.#opened === undefined) throw new EngineUnavailableError("the mysql engine is not open");
    return this.#opened;
  }
}
