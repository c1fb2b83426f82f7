/** All clients of a run. Killed ones are born again under a new name. */
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { startClient, type Client, type ClientContext } from "./client.ts";

const LANES = 4;

export class Fleet {
  readonly #context: ClientContext;
  readonly #recorder: HistoryRecorder;
  readonly #seed: number;
  readonly #size: number;
  #clients: Client[] = [];
  readonly #dead: Client[] = [];
  #started = 0;

  constructor(context: ClientContext, recorder: HistoryRecorder, seed: number, size: number) {
    this.#context = context;
    this.#recorder = recorder;
    this.#seed = seed;
    this.#size = size;
  }

  get clients(): readonly Client[] {
    return this.#clients;
  }

  get waitingSinceMs(): number {
    return Math.min(...this.#clients.map((client) => client.waitingSinceMs));
  }

  async start(): Promise<void> {
    this.#clients = await Promise.all(
      Array.from({ length: this.#size }, (_, index) => this.#startClient(`client-${index}`)),
    );
    await Promise.all(this.#clients.map((client) => client.ready()));
  }

  /** SIGKILL; another one takes its place. */
  async replace(victim: Client): Promise<void> {
    this.#recorder.tell({ kind: "killed", victim: victim.name });
    await victim.kill();
    this.#dead.push(victim);
    await this.#succeed(victim);
  }

  /** It closes its locks in the middle of its work and has to end by itself; another one takes its place. Returns what was wrong. */
  async retire(victim: Client): Promise<readonly string[]> {
    const left = await victim.close();
    await this.#succeed(victim);
    return left.map((what) => `${victim.name} closed in the middle and left ${what}`);
  }

  /** SIGTERM in the middle of its work: it has to finish, close its locks and end by itself; another one takes its place. */
  async terminate(victim: Client): Promise<readonly string[]> {
    const left = (await victim.terminate?.()) ?? [];
    await this.#succeed(victim);
    return left.map((what) => `${victim.name} got SIGTERM and left ${what}`);
  }

  async #succeed(victim: Client): Promise<void> {
    const [base = "", life = "0"] = victim.name.split(".");
    const heir = await this.#startClient(`${base}.${Number(life) + 1}`);
    this.#clients = this.#clients.map((each) => (each === victim ? heir : each));
  }

  async finish(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.finish()));
  }

  /** All queue for `name`, one after the other, and are served. The history says in which order they stood. */
  async lineUp(name: string): Promise<void> {
    for (const [ahead, client] of this.#clients.entries()) await client.queueUp(name, ahead);
    await Promise.all(this.#clients.map((client) => client.leave(name)));
  }

  async close(complaints: string[]): Promise<void> {
    const left = await Promise.all(this.#clients.map((client) => client.close()));
    for (const [index, client] of this.#clients.entries())
      complaints.push(...(left[index] ?? []).map((what) => `${client.name} closed and left ${what}`));
    this.#clients = [];
  }

  /** Whatever has happened, nothing runs any more afterwards. */
  async end(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.kill()));
    await Promise.all([...this.#clients, ...this.#dead].map(async (client) => await client.bury?.()));
  }

  #startClient(name: string): Promise<Client> {
    const { ttlMs, traits } = this.#context.deployment;
    const seed = this.#seed * 1_000 + this.#started++;
    return startClient(this.#context, name, { seed, lanes: LANES, ttlMs, traits });
  }
}
