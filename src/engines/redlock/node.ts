/**
 * One Redis server: its record, its right to vote and its commands. A restart breaks the connection, so the run id read
 * on a connection is valid for every command on it.
 */
import { Batcher } from "../../core/lease/batcher.ts";
import { type Clock, setImmediate } from "../../runtime/clock.ts";
import type { Command, Connection, Source } from "../../clients/redis/connection.ts";
import type { Timeouts } from "../../runtime/timeouts.ts";
import { isMetered, parseInfo, runIdOf } from "../../clients/redis/info.ts";
import type { OpenSource } from "../../clients/redis/open.ts";
import { RedisReplyError, replyCode, UnexpectedReplyError } from "../../clients/redis/errors.ts";
import { newRequestId } from "../../core/contract/name.ts";
import type { ClockGuard } from "./clock-guard.ts";
import { formatProblem, settingsProblem } from "./membership/server-check.ts";
import { NodeConnection } from "./node-connection.ts";
import type { NodeRecord, NodeView } from "./membership/node-view.ts";
import { FORMAT, isTime, NODE_KEY, type NodeScript, replacedConnectionKey, VOTE, VOTE_KEY } from "./scripts.ts";
import { responseTimeoutMs, type Settings } from "./options.ts";

/** The address and connection source of a server. */
export interface Server extends OpenSource {
  /** `host:port`, for messages and for the list of members. Never holds a secret. */
  readonly address: string;
}

export interface NodeParts {
  readonly settings: Settings;
  readonly clock: Clock;
  readonly guard: ClockGuard;
  readonly inFlight: Timeouts;
  readonly isActive: () => boolean;
  /** A connection was made or lost, or a server refused to vote. */
  readonly changed: () => void;
}

/** One vote or release: see vote.lua. */
export interface VoteCall {
  /** The key of the name's record. */
  readonly key: string;
  readonly args: readonly string[];
  readonly done: (answer: string) => void;
  readonly failed: (error: unknown) => void;
}

/**
 * Small enough that the node runs one batch while the client prepares the next, and serves other clients in between.
 */
const MAX_BATCH_SIZE = 16;
const MAX_CALLS_ON_RECONNECT = 1_000;
/** The lines that vote.lua returns. A release has two arguments. */
const TIME_LINE = /^\d+\|\d{1,6}$/;
const VOTE_LINE = /^(?:\d{16}$|busy\||no-vote$|end$)/;
const RELEASE_LINE = /^[01]$/;

export class RedlockNode {
  readonly index: number;
  /** `host:port`. */
  readonly address: string;
  readonly source: Source;
  readonly connection: NodeConnection;
  /** Whether a server at this address has billed each command. It is never reset, because a stopped poll does not resume. */
  isMetered = false;
  readonly #parts: NodeParts;
  readonly #release: () => void;
  readonly #batches = new Batcher<VoteCall, string>({
    maxSize: MAX_BATCH_SIZE,
    send: (calls) => this.#sendCalls(calls),
    // `nextTick` would run before the responses of other nodes have been read.
    schedule: (flush) => void setImmediate(flush),
    retrySeparately: (error) => error instanceof RedisReplyError,
  });
  #unansweredCalls = 0;
  readonly #onReconnect: VoteCall[] = [];
  /** The run id that was read on the latest connection. */
  #run = "";
  /** Setting this key disables the commands of the latest connection; see connection-check.lua. */
  #connectionKey = "";
  #record: NodeRecord = NO_RECORD;
  #isOutdated = false;
  #voteKey: string | undefined;

  constructor(index: number, { address, source, secrets, release }: Server, parts: NodeParts) {
    this.index = index;
    this.address = address;
    this.source = source;
    this.#parts = parts;
    this.#release = release;
    const { clock, inFlight, changed, settings } = parts;
    this.connection = new NodeConnection({
      clock,
      inFlight,
      responseTimeoutMs: responseTimeoutMs(settings),
      connectTimeoutMs: settings.connectTimeoutMs,
      isNeeded: parts.isActive,
      secrets,
      open: () => source.open("", true),
      prepare: (connection) => this.#checkServer(connection),
      changed: () => {
        if (this.connected) for (const call of this.#onReconnect.splice(0)) this.call(call);
        changed();
      },
    });
  }

  get connected(): boolean {
    return this.connection.isOpen;
  }

  get view(): NodeView {
    const { connected, address } = this;
    return { connected, address, run: this.#run, record: this.#record };
  }

  /** The server's record has changed since it was read. */
  get isOutdated(): boolean {
    return this.connected && this.#isOutdated;
  }

  /** The key that the node checks before voting, or undefined while it may not vote. */
  get voteKey(): string | undefined {
    return this.connected ? this.#voteKey : undefined;
  }

  /** Whether the server may vote, according to its cached record. */
  get hasVote(): boolean {
    return this.voteKey !== undefined;
  }

  /** Returns whether anything changed. */
  setVoteKey(key: string | undefined): boolean {
    const changed = this.#voteKey !== key;
    this.#voteKey = key;
    return changed;
  }

  /** Whether the node has responded within `nodeTimeoutMs`. */
  get isAnswering(): boolean {
    const { clock, settings } = this.#parts;
    return this.connected && clock.monotonicMs() - this.connection.respondedAtMs < settings.nodeTimeoutMs;
  }

  async close(): Promise<void> {
    this.connection.close();
    await this.source.close();
    this.#release();
  }

  /**
   * Sends a vote or a release at the end of this event loop turn, or immediately if the node is idle and `withNext` is
   * false.
   */
  call(call: VoteCall, withNext = false): void {
    const isAlone = this.#unansweredCalls++ === 0 && !withNext;
    const answered = isAlone ? this.#sendCalls([call]).then(([answer = ""]) => answer) : this.#batches.add(call);
    answered.then(
      (answer) => {
        this.#unansweredCalls--;
        call.done(answer);
      },
      (error: unknown) => {
        this.#unansweredCalls--;
        call.failed(error);
      },
    );
  }

  /** Sends a call once, as soon as there is a connection, and ignores the result. */
  callWhenConnected(key: string, args: readonly string[]): void {
    const call: VoteCall = { key, args, done: () => {}, failed: () => {} };
    if (this.connected) this.call(call);
    else if (this.#onReconnect.length < MAX_CALLS_ON_RECONNECT) this.#onReconnect.push(call);
  }

  /** Runs a script whose reply starts {verdict, s, µs}; resolves to the reply. One round trip. */
  eval(script: NodeScript, keys: readonly string[], args: readonly string[]): Promise<readonly unknown[]> {
    this.#batches.flush();
    const command: [string, ...string[]] = ["evalsha", script.sha, ""];
    for (const key of keys) command.push(this.source.written(key));
    if (script.checksConnection) command.push(this.#connectionKey);
    command[2] = String(command.length - 3);
    for (const arg of args) command.push(arg);
    const read = (reply: unknown, sentMs: number): readonly unknown[] => {
      const fields = reply as readonly unknown[];
      this.#sampleClock(sentMs, fields[1], fields[2]);
      return fields;
    };
    return this.connection.send(command, read, script);
  }

  /** Like `eval`, for a script whose first argument is the vote key. Rejects if the node may not vote. */
  async evalAsVoter(script: NodeScript, keys: readonly string[], args: readonly string[]): Promise<readonly unknown[]> {
    const { voteKey } = this;
    if (voteKey !== undefined) {
      const reply = await this.eval(script, keys, [voteKey, ...args]);
      if (reply[0] !== "no-vote") return reply;
      this.refusedVote(voteKey);
    }
    throw new Error(this.connected ? "it is not allowed to vote yet" : this.connection.lastError);
  }

  /** Runs a plain command. The caller must apply the key prefix. */
  command(command: Command): Promise<unknown> {
    return this.connection.send(command, (reply) => reply);
  }

  /** Reveals a clock jump while no other command is sent. */
  async readClock(): Promise<void> {
    if (!this.connected) return;
    await this.connection.send(["time"], (reply, sentMs) => {
      if (!isTime(reply)) return undefined;
      this.#sampleClock(sentMs, ...reply);
      return reply;
    });
  }

  /** Reads the server's record again. */
  async refresh(): Promise<void> {
    this.#record = await this.connection.send(this.#recordCommand(), (reply) =>
      isRecord(reply) ? recordOf(reply) : undefined,
    );
    this.#isOutdated = false;
    const problem = formatProblem(this.address, this.#record, this.#parts.settings);
    if (problem !== undefined) this.connection.reopen(problem);
  }

  /** The server has rejected `voteKey`, so the cached record is stale. */
  refusedVote(voteKey: string): void {
    if (voteKey !== this.#voteKey) return;
    this.#voteKey = undefined;
    this.#isOutdated = true;
    this.#parts.changed();
  }

  #sendCalls(calls: readonly VoteCall[]): Promise<readonly string[]> {
    const { source } = this;
    const voteKey = this.#voteKey ?? "none";
    const command: [string, ...string[]] = ["evalsha", VOTE.sha, String(2 + calls.length), source.written(VOTE_KEY)];
    for (const { key } of calls) command.push(source.written(key));
    command.push(this.#connectionKey, voteKey);
    for (const { args } of calls) for (const arg of args) command.push(arg);
    const read = (reply: unknown, sentMs: number): readonly string[] | undefined => {
      const [time = "", ...answers] = typeof reply === "string" ? reply.split("\n") : [];
      const isAnswered = ({ args }: VoteCall, n: number) =>
        (args.length === 2 ? RELEASE_LINE : VOTE_LINE).test(answers[n] ?? "");
      if (!TIME_LINE.test(time) || answers.length !== calls.length || !calls.every(isAnswered)) return undefined;
      if (time !== "0|0") this.#sampleClock(sentMs, ...(time.split("|") as [string, string]));
      if (answers.includes("no-vote")) this.refusedVote(voteKey);
      return answers;
    };
    return this.connection.send(command, read, VOTE);
  }

  /** Reads and validates the server's state on a new connection. */
  async #checkServer(connection: Connection): Promise<void> {
    const sentMs = this.#parts.clock.monotonicMs();
    const [info, time, record] = await Promise.all([
      connection.send(["info"]),
      connection.send(["time"]),
      connection.send(this.#recordCommand()),
      this.#disablePrevious(connection),
    ]);
    this.#connectionKey = this.source.written(replacedConnectionKey(newRequestId(this.#parts.clock)));
    if (!isTime(time) || !isRecord(record)) throw new UnexpectedReplyError();
    this.#sampleClock(sentMs, ...time, this.#parts.clock.monotonicMs());
    const server = parseInfo(String(info));
    this.#run = runIdOf(server) ?? "";
    this.isMetered ||= isMetered(server);
    this.#record = recordOf(record);
    this.#isOutdated = false;
    this.#voteKey = undefined;
    const { settings } = this.#parts;
    const problem =
      settingsProblem(this.address, server, settings) ?? formatProblem(this.address, this.#record, settings);
    if (problem !== undefined) throw problem;
  }

  async #disablePrevious(connection: Connection): Promise<void> {
    if (this.#connectionKey === "") return;
    try {
      await connection.send(["set", this.#connectionKey, "1", "px", String(this.#parts.settings.rememberMs)]);
    } catch (error) {
      // A server that refuses writes can still be read, and a late vote costs availability only.
      if (replyCode(error) === undefined) throw error;
    }
  }

  #recordCommand(): Command {
    return ["hmget", this.source.written(NODE_KEY), ...RECORD_FIELDS];
  }

  #sampleClock(sentMs: number, seconds: unknown, micros: unknown, receivedMs = this.connection.respondedAtMs): void {
    this.#parts.guard.sample(this.index, sentMs, receivedMs, Number(seconds) * 1_000 + Number(micros) / 1_000);
  }
}

const RECORD_FIELDS = [
  "id",
  "former_id",
  "run",
  "replaced",
  "locks",
  "ttl",
  "members",
  "key",
  "format",
  "nodes",
  "high",
  "intact_id",
  "aliases",
] as const;

function isRecord(reply: unknown): reply is readonly (string | null)[] {
  return Array.isArray(reply) && reply.length === RECORD_FIELDS.length;
}

function recordOf(values: readonly (string | null)[]): NodeRecord {
  const value = (field: (typeof RECORD_FIELDS)[number]): string => values[RECORD_FIELDS.indexOf(field)] ?? "";
  // A record without a format version is recognized by its fields.
  const isFormat1 =
    value("id") + value("members") === "" && value("high") !== "" && (value("nodes") !== "" || value("locks") === "");
  return {
    format: Number(value("format") || (isFormat1 ? 1 : FORMAT)),
    nodes: Number(value("nodes")),
    isIntact: value("id") !== "" && value("intact_id") === value("id"),
    id: value("id"),
    formerId: value("former_id"),
    run: value("run"),
    replacedRun: value("replaced"),
    locksMayExist: value("locks") === "1",
    maxTtlMs: Number(value("ttl")),
    members: value("members"),
    key: value("key"),
    aliases: value("aliases"),
  };
}

const NO_RECORD = recordOf([]);
