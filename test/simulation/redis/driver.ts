/**
 * A stand-in for an ioredis client, so that the worlds reach the Redis engines through their public factories. Like ioredis, it
 * reconnects, queues commands while offline and resends unanswered ones, unless `retryStrategy` is null.
 */
import { EventEmitter } from "node:events";
import { SimulatedConnection } from "./connection.ts";

const CLOSED = "Connection is closed.";
const STUCK_MS = 200;
const MAX_RETRIES_PER_REQUEST = 20;

export class SimulatedIoredis extends EventEmitter {
  isCluster = false;
  status = "wait";
  options;
  condition;
  #route;
  #connection;
  /** Commands without a reply, in order. */
  #commands = new Set();
  #retries = 0;

  /** `route` is `{ network, process, server }`. */
  constructor(route, options) {
    super();
    this.#route = route;
    this.options = { port: 6379, db: 0, ...options };
    this.condition = { select: this.options.db };
    if (!this.options.lazyConnect) this.connect().catch(() => {});
  }

  duplicate(override) {
    return new SimulatedIoredis(this.#route, { ...this.options, ...override });
  }

  async connect() {
    const { network, process, server } = this.#route;
    const connection = new SimulatedConnection(network, process, server);
    this.#connection = connection;
    this.status = "connecting";
    connection.onEnd(() => this.#closed(connection));
    // The application's client has no timeout. Holdfast must give up its own connections without this help.
    if (this.options.retryStrategy !== null) connection.resetIfStuck(STUCK_MS);
    try {
      await connection.logIn(this.condition.select);
    } catch (error) {
      if (this.#connection === connection) {
        if (error.message.startsWith("WRONGPASS")) this.#rejectAll(error);
        if (this.listenerCount("error") > 0) this.emit("error", error);
        this.#closed(connection);
      }
      throw new Error(CLOSED, { cause: error });
    }
    if (this.#connection !== connection) throw new Error(CLOSED);
    this.#retries = 0;
    this.status = "ready";
    for (const command of this.#commands) this.#send(command);
    this.emit("connect");
    this.emit("ready");
  }

  call(name, ...args) {
    const words = [name.toLowerCase(), ...args.flat().map(String)];
    return this.#submit((connection) => connection.send(words));
  }

  pipeline(commands) {
    const send = (words) =>
      this.call(...words).then(
        (reply) => [null, reply],
        (error) => [error],
      );
    return { exec: () => Promise.all(commands.map(send)) };
  }

  eval(...args) {
    return this.call("eval", ...args);
  }

  select(database) {
    this.condition.select = database;
    return this.call("select", database);
  }

  subscribe(channel) {
    return this.#submit((connection) => connection.subscribe(channel, (text) => this.emit("message", channel, text)));
  }

  unsubscribe(channel) {
    return this.#submit((connection) => connection.unsubscribe(channel));
  }

  disconnect() {
    this.#connection?.close();
    this.#connection = undefined;
    this.#end();
  }

  #submit(write) {
    if (this.status === "end") return Promise.reject(new Error(CLOSED));
    const command = { write, ...Promise.withResolvers() };
    this.#commands.add(command);
    if (this.status === "ready") this.#send(command);
    else if (this.status === "wait") this.connect().catch(() => {});
    return command.promise;
  }

  #send(command) {
    const settle = (how, value) => this.#commands.delete(command) && how(value);
    command.write(this.#connection).then(
      (reply) => settle(command.resolve, reply),
      (error) => error.message === CLOSED || settle(command.reject, error),
    );
  }

  #closed(connection) {
    if (this.#connection !== connection) return;
    this.#connection = undefined;
    connection.close();
    // Replies that arrived in the same read are settled first.
    this.status = "close";
    process.nextTick(() => (this.options.retryStrategy === null ? this.#end() : this.#reconnect()));
  }

  #reconnect() {
    if (this.status === "end") return;
    this.status = "reconnecting";
    if (++this.#retries % (MAX_RETRIES_PER_REQUEST + 1) === 0)
      this.#rejectAll(new Error("Reached the max retries per request limit (which is 20)."));
    this.#route.process.after(Math.min(this.#retries * 50, 2_000), () => {
      if (this.status === "reconnecting") this.connect().catch(() => {});
    });
  }

  #end() {
    if (this.status === "end") return;
    this.status = "end";
    this.#rejectAll(new Error(CLOSED));
    process.nextTick(() => this.emit("end"));
  }

  #rejectAll(error) {
    for (const { reject } of this.#commands) reject(error);
    this.#commands.clear();
  }
}
