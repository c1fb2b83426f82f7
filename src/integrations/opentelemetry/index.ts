/**
 * `holdfast/opentelemetry`: metrics and spans for locks. Requires only `@opentelemetry/api`. See docs/guide/telemetry.md.
 */
import type { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import {
  type Attributes,
  type Context,
  context,
  type MeterProvider,
  metrics,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
  type Tracer,
  type TracerProvider,
} from "@opentelemetry/api";
import { systemClock } from "../../runtime/clock.ts";
import { VERSION } from "../../runtime/version.ts";
import type { AcquireEvent, HoldEvent, JobEvent, RunEvent } from "../../index.ts";
import { createInstruments, type Instruments } from "./instruments.ts";

export interface HoldfastInstrumentationConfig {
  /** Default: true. */
  enabled?: boolean;
  /**
   * Adds the lock name to metrics and spans. Each name becomes a time series, so use it only with few names. Default: false.
   */
  lockNames?: boolean;
}

/** A request that waits, or a lock that is held. */
interface Ongoing {
  readonly fromMs: number;
  readonly attributes: Attributes;
  readonly state: "pending" | "held";
  /** None for elections: a term lasts for days, and a span is exported when it ends. */
  readonly span: Span | undefined;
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
  readonly #leaveSpan = new WeakMap<RunEvent, () => void>();
  #isEnabled = false;

  constructor(config: HoldfastInstrumentationConfig = {}) {
    this.#config = config;
    this.#instruments = this.#createInstruments(metrics.getMeterProvider());
    if (config.enabled ?? true) this.enable();
  }

  getConfig(): HoldfastInstrumentationConfig {
    return { ...this.#config, enabled: this.#isEnabled };
  }

  setConfig(config: HoldfastInstrumentationConfig): void {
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
    for (const [channel, listener] of this.#listeners) unsubscribe(channel, listener);
  }

  /** What began before this was enabled is left out. */
  readonly #listeners = Object.entries({
    "tracing:holdfast:acquire:start": (event: AcquireEvent) => this.#begin(event, "pending"),
    "tracing:holdfast:acquire:asyncEnd": (event: AcquireEvent) => {
      if (event.error !== undefined) this.#end(event, { "error.type": typeOf(event.error) }, event.error);
      else this.#end(event, event.result === null ? { "holdfast.lock.busy": true } : {});
    },
    "holdfast:held": (event: HoldEvent) => this.#begin(event, "held"),
    "holdfast:lost": (event: HoldEvent) => {
      const { loss } = event;
      this.#end(event, { "error.type": typeOf(loss), "holdfast.lock.loss_reason": loss?.reason }, loss);
    },
    "holdfast:released": (event: HoldEvent) => this.#end(event, {}),
    "holdfast:job": ({ engine, name, outcome }: JobEvent) => {
      const named = this.#config.lockNames === true && { "holdfast.lock.name": name };
      this.#instruments.jobs.add(1, { "holdfast.engine": engine, "holdfast.job.outcome": outcome, ...named });
    },
    "tracing:holdfast:run:start": (event: RunEvent) => this.#enterSpan(event),
    "tracing:holdfast:run:end": (event: RunEvent) => this.#leaveSpan.get(event)?.(),
  }) as [string, (event: unknown) => void][];

  #createInstruments(provider: MeterProvider): Instruments {
    return createInstruments(provider.getMeter(this.instrumentationName, this.instrumentationVersion));
  }

  #begin(event: AcquireEvent | HoldEvent, state: Ongoing["state"]): void {
    const { lockNames = false } = this.#config;
    const attributes: Attributes = { "holdfast.engine": event.engine, "holdfast.lock.mode": event.mode };
    if (lockNames) attributes["holdfast.lock.name"] = event.name;
    if (event.isElection) attributes["holdfast.election"] = true;
    this.#instruments.active.add(1, { ...attributes, "holdfast.lock.state": state });
    // Without a 0 before it, Prometheus' `increase()` does not see the first loss.
    if (state === "held") this.#instruments.losses.add(0, attributes);
    const title = `${state === "held" ? "hold" : "acquire"} ${lockNames ? event.name : "lock"}`;
    const span = event.isElection ? undefined : this.#tracer.startSpan(title, { kind: SpanKind.INTERNAL, attributes });
    if ("token" in event) span?.setAttribute("holdfast.lock.token", String(event.token));
    this.#ongoing.set(event, { fromMs: systemClock.monotonicMs(), attributes, state, span });
  }

  #end(event: AcquireEvent | HoldEvent, outcome: Attributes, error?: unknown): void {
    const ongoing = this.#ongoing.get(event);
    if (ongoing === undefined) return;
    this.#ongoing.delete(event);
    const { fromMs, attributes, state, span } = ongoing;
    const { active, acquireDuration, holdDuration, losses } = this.#instruments;
    active.add(-1, { ...attributes, "holdfast.lock.state": state });
    const duration = state === "held" ? holdDuration : acquireDuration;
    duration.record((systemClock.monotonicMs() - fromMs) / 1_000, { ...attributes, ...outcome });
    if (state === "held" && error !== undefined) losses.add(1, attributes);
    // Without the message, which has the lock's name.
    if (error !== undefined) span?.setStatus({ code: SpanStatusCode.ERROR });
    span?.setAttributes(outcome).end();
  }

  /**
   * Spans that the callback makes become children of the lock's span. Between two events that takes the storage behind the active
   * context, for which OpenTelemetry has no stable interface yet. Without it they are children of the caller's span.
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

/** As the conventions want `error.type`: few values. */
function typeOf(error: unknown): string {
  const { code, name } = (error ?? {}) as { readonly code?: unknown; readonly name?: unknown };
  return [code, name].find((each) => typeof each === "string") ?? "_OTHER";
}
