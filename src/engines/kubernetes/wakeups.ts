/**
 * The subscribers to one label selector. They share a watch on the namespace or, if the account may not open that, have
 * one watch each. A watch is open only while it has a subscriber.
 */
import { queueMicrotask } from "../../runtime/clock.ts";
import type { Api } from "./api.ts";
import type { Settings } from "./options.ts";
import { Watch, type WatchEvent } from "./watch.ts";

/** Called without an event when its watch has started or resumed. */
type Subscriber = (event?: WatchEvent) => void;

/** Each takes a connection. Further subscribers keep trying to watch the namespace. */
const MAX_NAMED_WATCHES = 100;
/** After this time, a new subscriber tries to watch the namespace again. */
const DENIAL_TTL_MS = 600_000;

export class Wakeups {
  readonly #api: Api;
  readonly #settings: Settings;
  readonly #labelSelector: string;
  /** By Lease name, because a restore can remove the annotation that contains the key. */
  readonly #sharing = new Map<string, Subscriber>();
  readonly #named = new Map<string, Watch>();
  #shared: Watch | undefined;
  #deniedUntilMs = -Infinity;

  constructor(api: Api, settings: Settings, labelSelector: string) {
    this.#api = api;
    this.#settings = settings;
    this.#labelSelector = labelSelector;
  }

  /** There is one subscriber per Lease at a time. Returns a function that unsubscribes. */
  subscribe(name: string, subscriber: Subscriber): () => void {
    this.#sharing.set(name, subscriber);
    if (this.#shared?.isStarted) queueMicrotask(() => this.#sharing.get(name)?.());
    this.#updateWatches();
    return () => this.#unsubscribe(name);
  }

  /** Gives each subscriber its own watch, including those that arrive within `durationMs`. */
  watchByName(durationMs: number): void {
    this.#deniedUntilMs = this.#settings.clock.monotonicMs() + durationMs;
    this.#updateWatches();
  }

  /** See `Watch.expectEcho`. Undefined if no watch covers the Lease. */
  expectEcho(name: string): (() => void) | undefined {
    return (this.#named.get(name) ?? this.#shared)?.expectEcho();
  }

  close(): void {
    for (const name of [...this.#sharing.keys(), ...this.#named.keys()]) this.#unsubscribe(name);
  }

  #unsubscribe(name: string): void {
    this.#named.get(name)?.close();
    this.#named.delete(name);
    this.#sharing.delete(name);
    this.#updateWatches();
  }

  #updateWatches(): void {
    const isDenied = this.#settings.clock.monotonicMs() < this.#deniedUntilMs;
    for (const [name, subscriber] of this.#sharing) {
      if (!isDenied || this.#named.size >= MAX_NAMED_WATCHES) break;
      this.#sharing.delete(name);
      this.#named.set(name, this.#watchLease(name, subscriber));
    }
    if (this.#sharing.size > 0) {
      this.#shared ??= this.#watchNamespace();
    } else {
      this.#shared?.close();
      this.#shared = undefined;
    }
  }

  #watchLease(name: string, subscriber: Subscriber): Watch {
    const selector = { labelSelector: this.#labelSelector, name };
    return new Watch(this.#api, this.#settings, selector, { started: subscriber, received: subscriber, denied() {} });
  }

  #watchNamespace(): Watch {
    const selector = { labelSelector: this.#labelSelector };
    return new Watch(this.#api, this.#settings, selector, {
      started: () => this.#sharing.forEach((subscriber) => subscriber()),
      received: (event) => this.#sharing.get(event.object.metadata.name)?.(event),
      denied: () => this.watchByName(DENIAL_TTL_MS),
    });
  }
}
