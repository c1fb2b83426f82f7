/** The metric instruments and their units. */
import type { Counter, Histogram, Meter, ObservableGauge, UpDownCounter } from "@opentelemetry/api";

export interface Instruments {
  readonly acquireDuration: Histogram;
  readonly holdDuration: Histogram;
  readonly oldestHold: ObservableGauge;
  readonly active: UpDownCounter;
  readonly losses: Counter;
  readonly deadlocks: Counter;
  readonly singleFlights: Counter;
  readonly storeFailures: Counter;
  readonly candidates: UpDownCounter;
  readonly transactions: Counter;
  readonly jobs: Counter;
  readonly jobOverdue: ObservableGauge;
}

/**
 * In seconds, from an uncontended lock in memory to a job that waits for half an hour. The SDK's own are for
 * milliseconds.
 */
const BOUNDARIES = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1_800];

export function createInstruments(meter: Meter): Instruments {
  const seconds = { unit: "s", advice: { explicitBucketBoundaries: BOUNDARIES } };
  return {
    acquireDuration: meter.createHistogram("holdfast.lock.acquire.duration", {
      ...seconds,
      description: "Time from a request for a lock to its grant or its failure.",
    }),
    holdDuration: meter.createHistogram("holdfast.lock.hold.duration", {
      ...seconds,
      description: "Time from the grant of a lock to its release or its loss.",
    }),
    oldestHold: meter.createObservableGauge("holdfast.lock.hold.oldest", {
      unit: "s",
      description: "Age of the oldest lock that this process holds now, or 0.",
    }),
    active: meter.createUpDownCounter("holdfast.lock.active", {
      unit: "{lock}",
      description: "Locks that this process waits for or holds now.",
    }),
    transactions: meter.createCounter("holdfast.fenced_transactions", {
      unit: "{transaction}",
      description: "Fenced transactions that ended. Those that failed have an error type.",
    }),
    jobs: meter.createCounter("holdfast.job.attempts", {
      unit: "{attempt}",
      description: "Attempts to run a scheduled job, by outcome.",
    }),
    jobOverdue: meter.createObservableGauge("holdfast.job.overdue", {
      unit: "s",
      description: "Time by which the next run of a scheduled job is late, or 0.",
    }),
    storeFailures: meter.createCounter("holdfast.store.failures", {
      unit: "{request}",
      description: "Requests that failed because the store was unavailable.",
    }),
    candidates: meter.createUpDownCounter("holdfast.election.candidates", {
      unit: "{candidate}",
      description: "Candidates and leaders in this process, by election.",
    }),
    deadlocks: meter.createCounter("holdfast.lock.deadlocks", {
      unit: "{deadlock}",
      description: "Deadlocks that this process reported, or ended by rejecting a request.",
    }),
    singleFlights: meter.createCounter("holdfast.single_flight.calls", {
      unit: "{call}",
      description: "Calls of singleFlight, by outcome.",
    }),
    losses: meter.createCounter("holdfast.lock.losses", {
      unit: "{lock}",
      description: "Locks that were lost while this process held them.",
    }),
  };
}
