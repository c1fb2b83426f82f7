/** Simulated Redis servers: the product's own scripts run in a Lua interpreter, on keys that live in it. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { LuaFactory } from "wasmoon";
import { SimulatedProcess, type World } from "../../../engine-kit/simulation/world.ts";

const SEPARATOR = "\x1f";
/** Stands in for NUL, at which the interpreter would truncate a string. */
const ESCAPED_NUL = "\x1e";
const RUN_ID_BYTES = 20;

interface Reply {
  readonly reply?: unknown;
  readonly error?: string;
  readonly messages: readonly (readonly [channel: string, message: string])[];
}

interface Interpreter {
  command(server: number, micros: number, text: string): string;
  forget(server: number): void;
  copy(from: number, to: number): void;
}

/** One interpreter for all: making one takes longer than a whole world. */
const interpreter: Interpreter = await createInterpreter();
let servers = 0;

async function createInterpreter(): Promise<Interpreter> {
  const lua = await new LuaFactory().createEngine();
  lua.global.set("sha_of", (text: string) => createHash("sha1").update(text).digest("hex"));
  await lua.doString(readFileSync(new URL("server.lua", import.meta.url), "utf8"));
  return {
    command: lua.global.get("command") as Interpreter["command"],
    forget: lua.global.get("forget") as Interpreter["forget"],
    copy: lua.global.get("copy") as Interpreter["copy"],
  };
}

/** Who listens to a channel on a server. */
export interface Listener {
  readonly channel: string;
  readonly receive: (message: string) => void;
}

export class SimulatedRedis {
  readonly process: SimulatedProcess;
  readonly #listeners = new Set<Listener>();
  readonly #onRestart = new Set<() => void>();
  #id = servers++;
  #run: string;

  constructor(world: World, name: string, drift: number) {
    this.process = new SimulatedProcess(world, name, drift);
    this.#run = this.#newRun();
  }

  /** Carries out a command, now. Throws what Redis answers with an error. */
  command(words: readonly string[]): unknown {
    const [verb = ""] = words;
    if (verb === "info") return this.#info();
    const { reply, error, messages } = this.#evaluate(words);
    for (const [channel, message] of messages) {
      for (const listener of this.#listeners) if (listener.channel === channel) listener.receive(message);
    }
    if (error !== undefined) {
      const failure = new Error(error);
      // Clients live with errors of their servers. A gap of the simulation must not pass for one of these.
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

  /** Everything is forgotten, all connections break, and the server is another incarnation. */
  restartEmpty(): void {
    interpreter.forget(this.#id);
    this.#run = this.#newRun();
    this.#listeners.clear();
    const broken = [...this.#onRestart];
    this.#onRestart.clear();
    for (const each of broken) each();
  }

  /** What it remembers now, for a replica that receives it later. */
  copy(): number {
    const copy = servers++;
    interpreter.copy(this.#id, copy);
    return copy;
  }

  /** It remembers what another server did when it was copied. */
  load(copy: number): void {
    interpreter.copy(copy, this.#id);
    interpreter.forget(copy);
  }

  /** Called once, at the next restart. Returns what takes it away. */
  whenRestarted(listener: () => void): () => void {
    this.#onRestart.add(listener);
    return () => void this.#onRestart.delete(listener);
  }

  get run(): string {
    return this.#run;
  }

  #evaluate(words: readonly string[]): Reply {
    const micros = this.process.wallMs() * 1_000;
    return JSON.parse(
      interpreter.command(this.#id, micros, words.join(SEPARATOR).replaceAll("\0", ESCAPED_NUL)),
    ) as Reply;
  }

  #info(): string {
    const lines = [
      "redis_version:7.4.0",
      `run_id:${this.#run}`,
      "role:master",
      "maxmemory_policy:noeviction",
      "maxmemory:0",
    ];
    return lines.join("\r\n");
  }

  #newRun(): string {
    return Buffer.from(this.process.randomBytes(RUN_ID_BYTES)).toString("hex");
  }
}
