/**
 * Sends requests and releases. Those of one turn of the event loop share commands, and the calls on one name stay in
 * order. Pipelining does not ensure that: a command that the server refuses with NOSCRIPT or a redirection is sent
 * again, and the one behind it may have succeeded by then. See internals/design/redis.md.
 */
import { nextTick, yieldToEventLoop } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { TransientMap } from "../../runtime/transient.ts";
import { type Call, CallBatch, type CallKind } from "./call-batch.ts";
import type { RefusedRequests } from "./refused-requests.ts";
import { CLOSED } from "./replies.ts";
import { MAX_ITEMS, type ScriptRunner } from "./script-runner.ts";

/** Small enough that the server works on one command while the client prepares the next. */
const SMALL_BATCH = 16;
/**
 * With calls on more names unanswered, the server has enough work, and the client's time per command is the limit.
 * Batches are then larger, and wait for the other timers and I/O events of their turn.
 */
const BUSY_NAMES = 64;

type Reader<T> = (answer: unknown) => T | Promise<T>;

/** Requests for one name that wait for earlier calls, and then share one command. */
interface Group {
  readonly calls: Call[];
  readonly earlier: Set<Promise<unknown>>;
  readonly answers: Promise<readonly unknown[]>;
}

/** The unanswered calls on one name. Each promise settles when all calls of its kind have been answered. */
interface Unanswered {
  readonly name: string;
  requests: Promise<unknown> | undefined;
  removals: Promise<unknown> | undefined;
  /** The group that is still open to further requests. */
  group: Group | undefined;
  /** The batch of the latest call. Those of the earlier calls have been sent. */
  batch: CallBatch | undefined;
}

export class CallOrder {
  readonly #runner: ScriptRunner;
  readonly #refused: RefusedRequests;
  readonly #unsent: Record<CallKind, CallBatch | undefined> = { request: undefined, release: undefined };
  /** By name and not by key: a key is a new string in every call, which would have to be hashed again. */
  readonly #names = new TransientMap<string, Unanswered>();

  constructor(runner: ScriptRunner, refused: RefusedRequests) {
    this.#runner = runner;
    this.#refused = refused;
  }

  /**
   * Sends a request once the earlier requests for its name have been answered. Unless it `queues`, it waits for earlier
   * removals too. A request that queues may overtake a release, which then grants it.
   */
  request<T>(name: string, call: Call, queues: boolean, read: Reader<T>): Promise<T> {
    const unanswered = this.#unansweredOn(name);
    const removals = queues ? undefined : unanswered.removals;
    if (unanswered.requests !== undefined || removals !== undefined)
      return this.#addToGroup(unanswered, call, removals, read);
    const answered = this.#addToBatch("request", unanswered, call, read);
    unanswered.requests = answered;
    return answered;
  }

  /** Sends a release or withdrawal. It never waits for earlier calls, because that would delay the handoff. */
  release(name: string, call: Call, read: (answer: unknown) => void = ignore): Promise<void> {
    const unanswered = this.#unansweredOn(name);
    const answered = this.#addToBatch("release", unanswered, call, read);
    if (unanswered.removals !== undefined) return this.removal(name, answered);
    unanswered.removals = answered;
    return answered;
  }

  /** Records a call that removes a request, so that later calls can wait for it. */
  removal<T>(name: string, answered: Promise<T>): Promise<T> {
    const unanswered = this.#unansweredOn(name);
    const latest = (): Promise<T> => answered;
    const all = unanswered.removals?.then(latest, latest) ?? answered;
    unanswered.removals = all;
    this.#forgetWhenSettled(unanswered, all);
    return answered;
  }

  /** Resolves when the calls made so far on `names` (default: all) have settled. Undefined if there are none. */
  settled(names: Iterable<string> = this.#names.keys()): Promise<unknown> | undefined {
    const earlier: Promise<unknown>[] = [];
    for (const name of names) {
      const unanswered = this.#names.get(name);
      if (unanswered === undefined) continue;
      // A later request may have to wait for the caller, so it must not join a group that the caller waits for.
      unanswered.group = undefined;
      earlier.push(...[unanswered.requests, unanswered.removals].filter((each) => each !== undefined));
    }
    return earlier.length === 0 ? undefined : Promise.allSettled(earlier);
  }

  /** Must precede any command that may not overtake earlier calls. */
  flush(): void {
    this.#send(this.#unsent.request);
    this.#send(this.#unsent.release);
  }

  /** On a sharded server, other names cannot join a batch, so waiting for them would gain nothing. */
  get #isBusy(): boolean {
    return this.#names.size > BUSY_NAMES && !this.#runner.isSharded;
  }

  /** Resolves to what `read` makes of the call's answer. */
  #addToBatch<T>(kind: CallKind, unanswered: Unanswered, call: Call, read: Reader<T>): Promise<T> {
    // The call must not overtake one of the other kind on its name.
    if (unanswered.batch?.kind !== kind) this.#send(unanswered.batch);
    if (this.#runner.isSharded && this.#unsent[kind] !== unanswered.batch) this.#send(this.#unsent[kind]);
    const batch = (this.#unsent[kind] ??= new CallBatch(this.#runner, kind));
    const index = batch.add(call);
    unanswered.batch = batch;

    const isOnlyCall = this.#names.size === 1 && (unanswered.requests ?? unanswered.removals) === undefined;
    if (isOnlyCall || batch.size >= (this.#isBusy ? MAX_ITEMS : SMALL_BATCH)) this.#send(batch);
    else if (batch.size === 1) this.#sendSoon(batch);

    const answered: Promise<T> = batch.answers.then((answers) => {
      this.#forget(unanswered, answered);
      return read(unlessError(answers[index]));
    });
    return answered;
  }

  #sendSoon(batch: CallBatch): void {
    const send = (): void => this.#send(batch);
    // Holders end in separate timers and I/O events, so only the end of the turn finds their releases together.
    const gathersReleases = batch.kind === "release" && this.#names.size > 1 && !this.#runner.isSharded;
    if (this.#isBusy || gathersReleases) void yieldToEventLoop().then(send);
    else nextTick(send);
  }

  /** Has no effect on a batch that has been sent. */
  #send(batch: CallBatch | undefined): void {
    if (batch === undefined || this.#unsent[batch.kind] !== batch) return;
    this.#unsent[batch.kind] = undefined;
    batch.send();
  }

  #addToGroup<T>(unanswered: Unanswered, call: Call, removals: Unanswered["removals"], read: Reader<T>): Promise<T> {
    const group = unanswered.group ?? this.#openGroup(unanswered);
    if (removals !== undefined) group.earlier.add(removals);
    const index = group.calls.push(call) - 1;
    if (group.calls.length === MAX_ITEMS) unanswered.group = undefined;
    return group.answers.then((answers) => read(answers[index]));
  }

  #openGroup(unanswered: Unanswered): Group {
    const calls: Call[] = [];
    const earlier = new Set([unanswered.requests ?? Promise.resolve()]);
    const send = async (): Promise<readonly unknown[]> => {
      try {
        for (const call of earlier) await call.catch(rethrowOutage);
      } finally {
        if (unanswered.group?.calls === calls) unanswered.group = undefined;
      }
      if (this.#refused.has(unanswered.name)) return await this.#sendOnlySteals(unanswered, calls);
      // A single request has no order to keep, so it can share a command with other names.
      if (calls.length === 1) return await this.#addToBatch("request", unanswered, calls[0] as Call, (one) => [one]);
      this.flush();
      const batch = new CallBatch(this.#runner, "request");
      for (const call of calls) batch.add(call);
      batch.send();
      return (await batch.answers).map(unlessError);
    };
    const group = { calls, earlier, answers: send() };
    unanswered.group = group;
    unanswered.requests = group.answers;
    this.#forgetWhenSettled(unanswered, group.answers);
    return group;
  }

  /** Answers as a closed marker would. The real one may be open by now, and let these calls pass a refused request. */
  #sendOnlySteals(unanswered: Unanswered, calls: readonly Call[]): Promise<unknown[]> {
    const answers = calls.map((call) =>
      call.isSteal ? this.#addToBatch("request", unanswered, call, (answer) => answer) : Promise.resolve(CLOSED),
    );
    return Promise.all(answers);
  }

  #unansweredOn(name: string): Unanswered {
    let unanswered = this.#names.get(name);
    if (unanswered === undefined) {
      unanswered = { name, requests: undefined, removals: undefined, group: undefined, batch: undefined };
      this.#names.set(name, unanswered);
    }
    return unanswered;
  }

  #forgetWhenSettled(unanswered: Unanswered, answered: Promise<unknown>): void {
    const forget = (): void => this.#forget(unanswered, answered);
    answered.then(forget, forget);
  }

  /** Has no effect if a later call of the same kind has taken the place of `answered`. */
  #forget(unanswered: Unanswered, answered: Promise<unknown>): void {
    if (unanswered.requests === answered) unanswered.requests = undefined;
    else if (unanswered.removals === answered) unanswered.removals = undefined;
    else return;
    if ((unanswered.requests ?? unanswered.removals) === undefined) this.#names.delete(unanswered.name);
  }
}

function ignore(): void {}

function unlessError(answer: unknown): unknown {
  if (answer instanceof Error) throw answer;
  return answer;
}

/** Otherwise each group would wait for a timeout of its own. */
function rethrowOutage(error: unknown): void {
  if (error instanceof EngineUnavailableError) throw error;
}
