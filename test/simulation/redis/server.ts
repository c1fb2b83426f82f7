/** Simulated Redis servers: the product's own scripts run in a Lua interpreter, on keys that live in it. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { LuaFactory } from "wasmoon";
import { SimulatedProcess, type World } from "../../../engine-kit/simulation/world.ts";
import type { Link } from "../network.ts";
import type { RollCall } from "../setting.ts";

const SEPARATOR = "\x1f";
/** Stands in for NUL, at which the interpreter would truncate a string. */
const ESCAPED_NUL = "\x1e";
const RUN_ID_BYTES = 20;
const NO_REPLICATION_ID = "0".repeat(2 * RUN_ID_BYTES);
/** How long a server has been running when its world begins. */
const INITIAL_UPTIME_MS = 3_600_000;

interface Reply {
  readonly reply?: unknown;
  readonly error?: string;
  readonly messages: readonly (readonly [channel: string, message: string])[];
}

interface Interpreter {
  command(server: number, database: number, micros: number, isReadOnly: boolean, text: string): string;
  forget(server: number): void;
  copy(from: number, to: number): void;
}

/** All servers share one interpreter, because creating one takes longer than a whole run. */
const interpreter: Interpreter = await createInterpreter();
let servers = 0;
/** The INFO of the server that is executing a command. */
let currentInfo: () => string = () => "";

async function createInterpreter(): Promise<Interpreter> {
  const lua = await new LuaFactory().createEngine();
  lua.global.set("sha_of", (text: string) => createHash("sha1").update(text).digest("hex"));
  lua.global.set("server_info", () => currentInfo());
  await lua.doString(readFileSync(new URL("server.lua", import.meta.url), "utf8"));
  const { lua: api, address } = lua.global;
  return {
    // The library's wrapper creates a Lua thread for each call, which costs more than most commands.
    command: (server, database, micros, isReadOnly, text) => {
      api.lua_getglobal(address, "command");
      for (const value of [server, database, micros]) api.lua_pushnumber(address, value);
      api.lua_pushboolean(address, Number(isReadOnly));
      api.lua_pushstring(address, text);
      api.lua_callk(address, 5, 1, 0, null);
      const reply = api.lua_tolstring(address, -1, null);
      api.lua_settop(address, -2);
      return reply;
    },
    forget: lua.global.get("forget") as Interpreter["forget"],
    copy: lua.global.get("copy") as Interpreter["copy"],
  };
}

const isRollCall = ([channel = ""]: readonly string[]): boolean => channel.includes("roll-call:");

/** A subscription to a channel. */
export interface Listener {
  /** The name of the client's process. */
  readonly client: string;
  readonly channel: string;
  readonly receive: (message: string) => void;
}

export class SimulatedRedis {
  readonly process: SimulatedProcess;
  readonly rollCalls: RollCall[] = [];
  /** The open connections, and the server that executes their commands: this one or a former primary. */
  readonly links: Map<Link, SimulatedRedis> = new Map();
  /** The error with which new connections fail, if they do. */
  refusal: string | undefined;
  isReplica: boolean = false;
  /** Whether it reports `appendonly yes` and `appendfsync always`. */
  isDurable: boolean = false;
  #listeners = new Set<Listener>();
  #id = servers++;
  #run: string;
  /** `master_replid2`, which only a promotion sets. */
  #formerReplicationId = NO_REPLICATION_ID;
  #startedAtMs: number;

  constructor(world: World, name: string, drift: number, process = new SimulatedProcess(world, name, drift)) {
    this.process = process;
    this.#run = this.#newRun();
    this.#startedAtMs = this.process.monotonicMs() - INITIAL_UPTIME_MS;
  }

  /** Executes a command immediately. Throws an error reply. */
  command(words: readonly string[], database: number = 0): unknown {
    const [verb = ""] = words;
    if (verb === "info") return this.#info();
    if (verb === "config") return ["appendfsync", "always"];
    if (verb === "client") return `id=1 db=${database} sub=0`;
    if (verb === "ping") return "PONG";
    const { reply, error, messages } = this.#evaluate(words, database);
    if (messages.some(isRollCall)) this.#recordRollCall();
    for (const [channel, message] of messages) {
      for (const listener of this.#listeners) if (listener.channel === channel) listener.receive(message);
    }
    if (error !== undefined) {
      const failure = new Error(error);
      // Clients tolerate error replies, which would hide a command that the simulation lacks.
      if (error.includes("ERR unknown command"))
        queueMicrotask(() => {
          throw failure;
        });
      throw failure;
    }
    return reply;
  }

  listen(listener: Listener): void {
    this.#listeners.add(listener);
    this.#evaluate(["listen", listener.channel]);
  }

  unlisten(listener: Listener): void {
    if (this.#listeners.delete(listener)) this.#evaluate(["unlisten", listener.channel]);
  }

  /** Closes all connections and takes a new run id. The data is kept. */
  restart(): void {
    this.#run = this.#newRun();
    this.#formerReplicationId = NO_REPLICATION_ID;
    this.#startedAtMs = this.process.monotonicMs();
    this.disconnectAll();
  }

  /** Takes the identity of a replica that has become the master. */
  promote(): void {
    this.#formerReplicationId = this.#newRun();
  }

  /** Becomes a promoted replica that has received `copy`. The former primary serves its connections for up to `servesMs`. */
  failOverTo(copy: number, servesMs = 0): void {
    if (servesMs > 0) this.#leaveFormerPrimary(servesMs);
    this.restart();
    this.#startedAtMs -= INITIAL_UPTIME_MS;
    this.load(copy);
    this.promote();
  }

  restartEmpty(): void {
    this.restart();
    this.deleteData();
  }

  disconnectAll(): void {
    for (const [link, server] of this.links) if (server === this) link.reset();
  }

  deleteData(): void {
    interpreter.forget(this.#id);
  }

  /** Takes a snapshot of the data, for a replica that receives it later. */
  copy(): number {
    const copy = servers++;
    interpreter.copy(this.#id, copy);
    return copy;
  }

  /** Replaces the data with a snapshot. */
  load(copy: number): void {
    interpreter.copy(copy, this.#id);
    interpreter.forget(copy);
  }

  get run(): string {
    return this.#run;
  }

  /** Moves the identity, the data and the open connections to a second server with the same clock. */
  #leaveFormerPrimary(servesMs: number): void {
    const { world, name } = this.process;
    const former = new SimulatedRedis(world, name, 0, this.process);
    [former.#id, this.#id] = [this.#id, former.#id];
    [former.#listeners, this.#listeners] = [this.#listeners, former.#listeners];
    former.#run = this.#run;
    former.#formerReplicationId = this.#formerReplicationId;
    former.#startedAtMs = this.#startedAtMs;
    for (const [link, server] of this.links) {
      if (server !== this) continue;
      this.links.set(link, former);
      world.after(world.between(0, servesMs), () => link.reset());
    }
    world.after(servesMs, () => former.deleteData());
  }

  #recordRollCall(): void {
    const listeners = [...this.#listeners].filter(({ channel }) => isRollCall([channel]));
    this.rollCalls.push({ atMs: this.process.world.nowMs, subscribers: listeners.map(({ client }) => client) });
  }

  #evaluate(words: readonly string[], database = 0): Reply {
    currentInfo = () => this.#info();
    const micros = this.process.wallMs() * 1_000;
    const text = words.join(SEPARATOR).replaceAll("\0", ESCAPED_NUL);
    return JSON.parse(interpreter.command(this.#id, database, micros, this.isReplica, text)) as Reply;
  }

  #info(): string {
    const lines = [
      "redis_version:7.4.0",
      `run_id:${this.#run}`,
      `uptime_in_seconds:${Math.floor((this.process.monotonicMs() - this.#startedAtMs) / 1_000)}`,
      `master_replid2:${this.#formerReplicationId}`,
      `role:${this.isReplica ? "slave" : "master"}`,
      `aof_enabled:${Number(this.isDurable)}`,
      "maxmemory_policy:noeviction",
      "maxmemory:0",
    ];
    return lines.join("\r\n");
  }

  #newRun(): string {
    return Buffer.from(this.process.randomBytes(RUN_ID_BYTES)).toString("hex");
  }
}
