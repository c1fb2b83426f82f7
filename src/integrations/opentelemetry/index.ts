/**
 * `holdfast/opentelemetry`: metrics and spans for locks. Requires only `@opentelemetry/api`. See
 * docs/guide/telemetry.md.
 */
import type { AsyncLocalStorage } from "node:async_hooks";
import { createHash } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import {
  type Attributes,
  type Context,
  context,
  diag,
  type MeterProvider,
  metrics,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
  type Tracer,
  type TracerProvider,
} from "@opentelemetry/api";
import { checkKnown } from "../../config/known-options.ts";
import { systemClock } from "../../runtime/clock.ts";
import { LockTimeoutError } from "../../runtime/errors.ts";
import { VERSION } from "../../runtime/version.ts";
import type { TransactionEvent } from "../../fence/index.ts";
import type { AcquireEvent, DeadlockEvent, HoldEvent, JobEvent, RunEvent, SingleFlightEvent } from "../../index.ts";
import { HoldAges } from "./hold-ages.ts";
import { createInstruments, type Instruments } from "./instruments.ts";
import { JobDeadlines } from "./job-deadlines.ts";

export interface HoldfastInstrumentationConfig {
  /** Default: true. */
  enabled?: boolean;
  /**
   * Adds the lock name to metrics and spans. Each name becomes a time series, so use `true` only with few names. A
   * function returns the name to export, such as "sync" for "sync:acme", or undefined for none. Default: false.
   */
  lockNames?: boolean | ((name: string) => string | undefined);
}

const CONFIG_OPTIONS: readonly (keyof HoldfastInstrumentationConfig)[] = ["enabled", "lockNames"];
const HASH_LENGTH = 8;
const BUSY: Attributes = { "holdfast.lock.busy": true };

type NamedEvent = Pick<AcquireEvent, "name" | "engine">;

/** A request that waits, or a lock that is held. */
interface Ongoing {
  readonly fromMs: number;
  readonly attributes: Attributes;
  readonly state: "pending" | "held";
  /** Identifies the election, if this is a candidate or a leader. */
  readonly election: Attributes | undefined;
  /** None for elections: a term lasts for days, and a span is exported when it ends. */
  readonly span: Span | undefined;
  /** Removes a hold from the gauge of the oldest one, which leaves out terms. */
  readonly endAge: (() => void) | undefined;
}

/**
 * An instrumentation for `registerInstrumentations()` or `NodeSDK`. It can be created before or after `connect`.
 * @example
 * import { registerInstrumentations } from "@opentelemetry/instrumentation";
 * import { HoldfastInstrumentation } from "holdfast/opentelemetry";
 *
 * registerInstrumentations({ instrumentations: [new HoldfastInstrumentation()] });
 */
export class HoldfastInstrumentation {
  readonly instrumentationName: string = "holdfast";
  readonly instrumentationVersion: string = VERSION;
  #config: HoldfastInstrumentationConfig;
  #tracer: Tracer = trace.getTracer(this.instrumentationName, this.instrumentationVersion);
  #instruments: Instruments;
  /** By the event of the request or of the held lock. */
  readonly #ongoing = new WeakMap<object, Ongoing>();
  readonly #backingOff = new WeakMap<object, Attributes>();
  readonly #leaveSpan = new WeakMap<RunEvent, () => void>();
  /** Locks that are held for a callback. */
  readonly #scoped = new WeakSet<HoldEvent>();
  readonly #jobDeadlines = new JobDeadlines();
  readonly #holdAges = new HoldAges();
  #isEnabled = false;

  constructor(config: HoldfastInstrumentationConfig = {}) {
    checkKnown(config, CONFIG_OPTIONS);
    this.#config = config;
    this.#instruments = this.#createInstruments(metrics.getMeterProvider());
    if (config.enabled ?? true) this.enable();
  }

  getConfig(): HoldfastInstrumentationConfig {
    return { ...this.#config, enabled: this.#isEnabled };
  }

  setConfig(config: HoldfastInstrumentationConfig): void {
    checkKnown(config, CONFIG_OPTIONS);
    this.#config = config;
  }

  setTracerProvider(provider: TracerProvider): void {
    this.#tracer = provider.getTracer(this.instrumentationName, this.instrumentationVersion);
  }

  setMeterProvider(provider: MeterProvider): void {
    this.#instruments = this.#createInstruments(provider);
  }

  enable(): void {
    if (this.#isEnabled) return;
    this.#isEnabled = true;
    for (const [channel, listener] of this.#listeners) subscribe(channel, listener);
  }

  disable(): void {
    this.#isEnabled = false;
    this.#holdAges.clear();
    for (const [channel, listener] of this.#listeners) unsubscribe(channel, listener);
  }

  /** Requests and locks that began before this instrumentation was enabled are ignored. */
  readonly #listeners = Object.entries({
    "tracing:holdfast:acquire:start": (event: AcquireEvent) => this.#begin(event, "pending"),
    "tracing:holdfast:acquire:asyncEnd": (event: AcquireEvent) => this.#endRequest(event),
    "tracing:holdfast:election-backoff:start": (event: NamedEvent) => {
      const candidate = { ...this.#identify(event), "holdfast.lock.state": "pending" };
      this.#instruments.candidates.add(1, candidate);
      this.#backingOff.set(event, candidate);
    },
    "tracing:holdfast:election-backoff:asyncEnd": (event: object) => {
      if (this.#backingOff.has(event)) this.#instruments.candidates.add(-1, this.#backingOff.get(event));
    },
    "holdfast:held": (event: HoldEvent) => this.#begin(event, "held"),
    "holdfast:lost": (event: HoldEvent) => this.#endByLoss(event),
    "holdfast:released": (event: HoldEvent) => this.#end(event, {}),
    "holdfast:job": (event: JobEvent) => {
      const job = this.#attributesOf(event, { "holdfast.job.name": event.name });
      this.#instruments.jobs.add(1, { ...job, "holdfast.job.outcome": event.outcome });
      this.#jobDeadlines.record(event, job);
    },
    "holdfast:deadlock": (event: DeadlockEvent) => {
      const outcome = { "holdfast.deadlock.outcome": event.isRejected ? "rejected" : "warned" };
      this.#instruments.deadlocks.add(1, this.#attributesOf(event, outcome));
    },
    "holdfast:single-flight": (event: SingleFlightEvent) => {
      const outcome = { "holdfast.single_flight.outcome": event.outcome };
      this.#instruments.singleFlights.add(1, this.#attributesOf(event, outcome));
    },
    "tracing:holdfast:transaction:asyncEnd": (event: TransactionEvent) => {
      const failure = event.error === undefined ? {} : { "error.type": typeOf(event.error) };
      this.#instruments.transactions.add(1, this.#attributesOf(event, failure));
    },
    "tracing:holdfast:run:start": (event: RunEvent) => {
      this.#scoped.add(event.hold);
      this.#enterSpan(event);
    },
    "tracing:holdfast:run:end": (event: RunEvent) => this.#leaveSpan.get(event)?.(),
  }) as [string, (event: unknown) => void][];

  #createInstruments(provider: MeterProvider): Instruments {
    const instruments = createInstruments(provider.getMeter(this.instrumentationName, this.instrumentationVersion));
    instruments.jobOverdue.addCallback((result) => {
      if (this.#isEnabled) this.#jobDeadlines.observe(result);
    });
    instruments.oldestHold.addCallback((result) => this.#holdAges.observe(result));
    return instruments;
  }

  #attributesOf({ engine, name }: NamedEvent, others: Attributes): Attributes {
    const exported = this.#exportedName(name);
    const named = exported === undefined ? {} : { "holdfast.lock.name": exported };
    return { "holdfast.engine": engine, ...others, ...named };
  }

  #exportedName(name: string): string | undefined {
    const { lockNames } = this.#config;
    if (typeof lockNames !== "function") return lockNames === true ? name : undefined;
    try {
      const exported = lockNames(name);
      return typeof exported === "string" ? exported : undefined;
    } catch (error) {
      // An error in a subscriber of a diagnostics channel would end the process.
      diag.error("the lockNames function of HoldfastInstrumentation failed", error);
      return undefined;
    }
  }

  /** Lets a query compare one election across processes, also if names are not exported. */
  #identify(event: NamedEvent): Attributes {
    const hash = createHash("sha256").update(event.name).digest("hex").slice(0, HASH_LENGTH);
    return this.#attributesOf(event, { "holdfast.name.hash": hash });
  }

  #begin(event: AcquireEvent | HoldEvent, state: Ongoing["state"]): void {
    const attributes = this.#attributesOf(event, { "holdfast.lock.mode": event.mode });
    if (event.isElection) attributes["holdfast.election"] = true;
    this.#instruments.active.add(1, { ...attributes, "holdfast.lock.state": state });
    const election = event.isElection ? { ...this.#identify(event), "holdfast.lock.state": state } : undefined;
    if (election !== undefined) this.#instruments.candidates.add(1, election);
    // Without a 0 before it, Prometheus' `increase()` does not see the first loss.
    if (state === "held") this.#instruments.losses.add(0, attributes);
    const name = attributes["holdfast.lock.name"] as string | undefined;
    const title = `${state === "held" ? "hold" : "acquire"} ${name ?? "lock"}`;
    const span = event.isElection ? undefined : this.#tracer.startSpan(title, { kind: SpanKind.INTERNAL, attributes });
    if ("token" in event) span?.setAttribute("holdfast.lock.token", String(event.token));
    if (event.weight !== undefined && event.weight > 1) span?.setAttribute("holdfast.lock.weight", event.weight);
    const endAge = state === "held" && !event.isElection ? this.#holdAges.add(attributes) : undefined;
    this.#ongoing.set(event, { fromMs: systemClock.monotonicMs(), attributes, state, election, span, endAge });
  }

  #endRequest(event: AcquireEvent): void {
    const { error, isStoreUnavailable = false } = event;
    if (error === undefined) return this.#end(event, event.result === null ? BUSY : {});
    const failure = { "error.type": typeOf(error) };
    if (isStoreUnavailable) this.#instruments.storeFailures.add(1, { "holdfast.engine": event.engine, ...failure });
    // With `waitMs: 0`, a timeout is the ordinary result for a busy lock.
    const isBusy = event.waitMs === 0 && error instanceof LockTimeoutError && !isStoreUnavailable;
    this.#end(event, isBusy ? { ...failure, ...BUSY } : failure, error);
  }

  #endByLoss(event: HoldEvent): void {
    const { loss } = event;
    const attributes = this.#ongoing.get(event)?.attributes;
    // Closing the manager is the ordinary end of a term, and of a lock that is held for the life of the process.
    const isShutdown = loss?.reason === "closed" && (event.isElection || !this.#scoped.has(event));
    if (attributes !== undefined && !isShutdown) this.#instruments.losses.add(1, attributes);
    this.#end(event, { "error.type": typeOf(loss), "holdfast.lock.loss_reason": loss?.reason }, loss);
  }

  #end(event: AcquireEvent | HoldEvent, outcome: Attributes, error?: unknown): void {
    const ongoing = this.#ongoing.get(event);
    if (ongoing === undefined) return;
    this.#ongoing.delete(event);
    const { fromMs, attributes, state, election, span, endAge } = ongoing;
    endAge?.();
    const { active, acquireDuration, holdDuration, candidates } = this.#instruments;
    active.add(-1, { ...attributes, "holdfast.lock.state": state });
    const duration = state === "held" ? holdDuration : acquireDuration;
    duration.record((systemClock.monotonicMs() - fromMs) / 1_000, { ...attributes, ...outcome });
    if (election !== undefined) candidates.add(-1, election);
    // The message is omitted because it contains the lock's name.
    if (error !== undefined) span?.setStatus({ code: SpanStatusCode.ERROR });
    span?.setAttributes(outcome).end();
  }

  /**
   * Spans that the callback creates become children of the lock's span. Doing so from two events requires the storage
   * behind the active context, for which OpenTelemetry has no stable interface yet. Without it they are children of the
   * caller's span.
   */
  #enterSpan(event: RunEvent): void {
    const span = this.#ongoing.get(event.hold)?.span;
    // oxlint-disable-next-line no-underscore-dangle
    const storage = (context as unknown as ContextApi)._getContextManager?.()._asyncLocalStorage;
    if (span === undefined || storage === undefined) return;
    const outside = storage.getStore();
    this.#leaveSpan.set(event, () => storage.enterWith(outside));
    storage.enterWith(trace.setSpan(context.active(), span));
  }
}

interface ContextApi {
  _getContextManager?(): { readonly _asyncLocalStorage?: AsyncLocalStorage<Context | undefined> };
}

/** The semantic conventions require a low-cardinality `error.type`. */
function typeOf(error: unknown): string {
  const { code, name } = (error ?? {}) as { readonly code?: unknown; readonly name?: unknown };
  return [code, name].find((each) => typeof each === "string") ?? "_OTHER";
}
