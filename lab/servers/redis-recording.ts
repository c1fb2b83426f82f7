/** Simulated Redis servers whose messages and keys are recorded. */
import type { Weather } from "../../engine-kit/simulation/network.ts";
import type { SimulatedProcess } from "../../engine-kit/simulation/world.ts";
import * as redlock from "../../src/engines/redlock/scripts.ts";
import { loadScripts } from "../../src/engines/redis/scripts.ts";
import type { Command, Connection, Source } from "../../src/clients/redis/connection.ts";
import { SimulatedRedis } from "../../test/simulation/redis/server.ts";
import { SimulatedSockets } from "../../test/simulation/redis/source.ts";
import type { Recording } from "../recording.ts";

export const REMEMBER_MS = 3_600_000;
export const REDIS_SCRIPTS = loadScripts({ rememberMs: REMEMBER_MS, cluster: false, hasMarker: true });
const CALM: Weather = { lost: 0, doubled: 0, lostWakeups: 0, slow: 0, slowMs: 0 };
/** Other commands do not change locks. */
const LOCK_COMMAND = /^(eval|evalsha|set|del)$/i;

/**
 * Reads a server's lock directly, without a message. Returns an argument of the command that acquired it, and its
 * remaining lease.
 */
export type LockReader = (
  ask: (words: Command) => unknown,
  wallMs: number,
) => { readonly holder: string | null; readonly leftMs: number };

/** For the naive locks: a plain key with a timeout. */
export const readKey: LockReader = (ask) => ({
  holder: ask(["GET", "lock"]) as string | null,
  leftMs: Number(ask(["PTTL", "lock"])),
});

/** The Redis engine precedes the description of a client with its channel, which the scripts rewrite. */
export function withoutChannel(field: string): string {
  return field.replace(/^\S* +(?=\[)/, "");
}

export class RecordedRedis extends SimulatedRedis {
  /** Called after every command that may have changed a lock. */
  onChange: () => void = () => {};
  /** The clients that are currently partitioned from this server. */
  readonly cutOff = new Set<string>();
  /**
   * Maps each command argument to the client that first sent it. A stored lock contains such an argument, which
   * identifies its holder.
   */
  readonly #senders: Map<string, string>;
  readonly #recording: Recording;
  readonly #recordState: LockReader;

  constructor(name: string, recording: Recording, look: LockReader, senders: Map<string, string> = new Map()) {
    super(recording.world, name, 0);
    this.#recording = recording;
    this.#recordState = look;
    this.#senders = senders;
  }

  get name(): string {
    return this.process.name;
  }

  /** The Redis engine separates fields with NUL, and Redlock appends data to a request id after "|". */
  remember(command: Command, sender: string): void {
    for (const field of command.flatMap((each) => each.split("\0"))) {
      const [word = ""] = withoutChannel(field).split("|");
      if (!this.#senders.has(word)) this.#senders.set(word, sender);
    }
  }

  override command(words: readonly string[]): unknown {
    try {
      return super.command(words);
    } finally {
      if (LOCK_COMMAND.test(words[0] ?? "")) {
        this.look();
        this.onChange();
      }
    }
  }

  look(): void {
    const { holder, leftMs } = this.#recordState((ask) => super.command(ask), this.process.wallMs());
    const endsMs = holder === null ? null : this.#recording.nowMs + leftMs;
    const name = holder === null ? null : (this.#senders.get(holder) ?? holder);
    this.#recording.server({ server: this.name, holder: name, endsMs });
  }

  override load(copy: number): void {
    super.load(copy);
    this.look();
  }

  override restartEmpty(): void {
    super.restartEmpty();
    this.look();
  }
}

/** A client's connection to a server, with every message recorded. */
export function recordedSource(client: SimulatedProcess, server: RecordedRedis, recording: Recording): Source {
  const source = new SimulatedSockets(client, CALM).source(server);
  const open = (): Connection => recorded(source.open(), client, server, recording);
  return { ...source, open };
}

function recorded(
  inner: Connection,
  { name }: SimulatedProcess,
  server: RecordedRedis,
  recording: Recording,
): Connection {
  return {
    ready: () => inner.ready(),
    keepAlive: () => {},
    onEnd: (listener) => inner.onEnd(listener),
    close: () => inner.close(),
    unsubscribe: (channel) => inner.unsubscribe(channel),
    subscribe: (channel, onMessage) =>
      inner.subscribe(channel, (text) => {
        // An empty message only tests whether the subscriber is connected.
        if (text !== "") recording.wakeUp(server.name, name);
        onMessage(text);
      }),
    async send(command) {
      const message = recording.send(name, server.name, describe(command));
      // Both the request and the response are lost.
      if (server.cutOff.has(name)) return await new Promise(() => {});
      server.remember(command, name);
      return await inner.send(command).catch((error: unknown) => {
        // Loading a script is not relevant to the scenario.
        recording.messages.splice(recording.messages.indexOf(message), 1);
        throw error;
      });
    },
  };
}

/** Like a client library, resends the command on a new connection if the old one breaks. */
export function reconnecting(open: () => Connection): (command: Command) => Promise<unknown> {
  let connection = open();
  return (command) =>
    connection.send(command).catch(() => {
      connection = open();
      return connection.send(command);
    });
}

/** Display names of Holdfast's scripts. */
const SCRIPT_NAMES = new Map<string, string>();
for (const scripts of [REDIS_SCRIPTS, redlock])
  for (const [verb, script] of Object.entries(scripts))
    if (typeof script === "object")
      SCRIPT_NAMES.set(script.sha, verb.toLowerCase()).set(script.source, verb.toLowerCase());

function describe([name, script = "", ...rest]: Command): string {
  if (name.startsWith("eval")) return SCRIPT_NAMES.get(script) ?? "script";
  return [name.toUpperCase(), script, ...rest].join(" ");
}
