/** Runs one test file, once, and classifies its results. */
import { resolve } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { run, type EventData } from "node:test";
import { spec, type TestEvent } from "node:test/reporters";
import { format } from "node:util";
import { isTimeoutFailure } from "../../engine-kit/timeout-failure.ts";
import { RETRY_PREFIX } from "../../engine-kit/timing.ts";
import { UNAVAILABLE } from "../../servers/unavailable.ts";
import { parseCpuSeconds } from "./cpu-times.ts";
import { hiddenFailures } from "./hidden-failures.ts";
import { NODE_FLAGS } from "./node-flags.ts";
import { parseOmissions } from "./omissions.ts";

const FILE_TIMEOUT_MS = 900_000;
const LONG_FILE_TIMEOUT_MS = 1_800_000;
const ABANDONED_AFTER_MS = 10_000;
const MAX_ERROR_LENGTH = 300;
const FILE_COUNTS = /^(tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+$/;
/** node:test's types for a timeout of a test or a file, and for a failure that only follows from another one. */
const INCONCLUSIVE_FAILURES = ["testTimeoutFailure", "testAborted", "cancelledByParent", "subtestsFailed"];

export interface RunOptions {
  /** A missing prerequisite is a failure instead of a skip. */
  readonly requireAll: boolean;
  /** Further flags for Node. */
  readonly flags: readonly string[];
  /** Called at the moment of each failure. */
  readonly describeMachine: () => string;
  /** Called at the moment of the first wrong result, because the file may hang afterwards. */
  readonly onWrongResult: (test: string) => void;
}

type FailureEvent = Extract<TestEvent, { type: "test:fail" | "test:complete" }>;
type Failure = FailureEvent["data"];

interface Retry {
  readonly test: string;
  readonly reason: string;
}

export interface Outcome {
  readonly file: string;
  /** The name of each passed test. */
  readonly passes: readonly string[];
  /** The name of each failed test, and the start of its error. */
  readonly failures: readonly string[];
  /** Whether a test failed for another reason than a timeout or a setup that did not work. */
  readonly hasWrongResult: boolean;
  /** The reason for each skipped test. */
  readonly skips: readonly string[];
  readonly retries: readonly Retry[];
  /** The tests and rows that only a full run includes. */
  readonly omissions: readonly string[];
  /** The state of the machine at each failure. */
  readonly circumstances: readonly string[];
  readonly report: string;
  readonly seconds: number;
  /** Undefined if the process has not printed it. */
  readonly cpuSeconds: number | undefined;
}

export function isLong(file: string): boolean {
  return file.endsWith("-long.test.ts");
}

export async function runFile(file: string, options: RunOptions): Promise<Outcome> {
  const { requireAll, flags, describeMachine, onWrongResult } = options;
  const startMs = performance.now();
  const circumstances = new Set<string>();
  let hasWrongResult = false;
  function noteFailure({ type, data: failure }: FailureEvent): void {
    if (type === "test:complete") circumstances.add(describeMachine());
    if (hasWrongResult || isInconclusive(failure)) return;
    hasWrongResult = true;
    onWrongResult(failure.name);
  }
  const all = (await collectEvents(file, [...NODE_FLAGS, ...flags], noteFailure)).filter(
    ({ type, data }) => type !== "test:diagnostic" || !FILE_COUNTS.test(data.message),
  );
  const events = requireAll ? all : skipUnavailable(file, all);
  const passes: string[] = [];
  const failures: string[] = [];
  const skips: string[] = [];
  const retries: Retry[] = [];
  // A diagnostic follows the result of its test.
  let test = "";
  for (const { type, data } of events) {
    if (type === "test:pass" || type === "test:fail") test = data.name;
    if (type === "test:diagnostic" && data.message.startsWith(RETRY_PREFIX)) {
      retries.push({ test, reason: data.message.slice(RETRY_PREFIX.length) });
    } else if (type === "test:fail") {
      if (failureType(data) !== "subtestsFailed" || failures.length === 0) failures.push(describeFailure(data));
    } else if (type === "test:pass") {
      const reason = data.skip ?? data.todo;
      if (typeof reason === "string") skips.push(reason);
      else if (reason === true) {
        failures.push(`${data.name} (skipped without a reason)`);
        hasWrongResult = true;
      } else if (data.details.type !== "suite") passes.push(data.name);
    }
  }
  // A file that has failed as a whole has given its reason, which may be its timeout.
  if (!all.some((event) => isFailureOfFile(file, event))) {
    const hidden = hiddenFailures(file, all);
    failures.push(...hidden);
    hasWrongResult ||= hidden.length > 0;
  }
  const report = await text(Readable.from(events).pipe(new spec()));
  const output = events.map(({ type, data }) => (type === "test:stdout" ? data.message : "")).join("");
  const seconds = Math.ceil((performance.now() - startMs) / 1_000);
  return {
    file,
    passes,
    failures,
    hasWrongResult,
    skips,
    retries,
    omissions: parseOmissions(output),
    circumstances: [...circumstances],
    report,
    seconds,
    cpuSeconds: parseCpuSeconds(output),
  };
}

/**
 * If one of several servers is missing, the file's cleanup may never stop the others, and they keep its process alive. Such a process is
 * ended once it has had no running test for a while.
 */
async function collectEvents(
  file: string,
  execArgv: readonly string[],
  onFailure: (event: FailureEvent) => void,
): Promise<TestEvent[]> {
  const abandoned = new AbortController();
  // The signal ends the process of a file that hangs; `timeout` would fail its tests and keep waiting.
  const timeout = AbortSignal.timeout(isLong(file) ? LONG_FILE_TIMEOUT_MS : FILE_TIMEOUT_MS);
  const stream = run({ files: [file], execArgv, signal: AbortSignal.any([abandoned.signal, timeout]) });
  const events: TestEvent[] = [];
  const running = new Set<string>();
  let lacksPrerequisite = false;
  let timer: NodeJS.Timeout | undefined;
  for await (const event of stream as AsyncIterable<TestEvent>) {
    if (abandoned.signal.aborted && !timeout.aborted) continue;
    events.push(event);
    const { type, data } = event;
    if (type === "test:dequeue" && resolve(data.name) !== resolve(file)) running.add(`${data.nesting} ${data.name}`);
    if (type === "test:pass" || type === "test:fail") running.delete(`${data.nesting} ${data.name}`);
    if (type === "test:fail" && missingPrerequisite(data) !== undefined) lacksPrerequisite = true;
    // Unlike "test:fail", this event does not wait for the results of earlier tests.
    if (type === "test:complete" && !data.details.passed) onFailure(event);
    // The failure of a whole file may have no such event.
    if (type === "test:fail") onFailure(event);
    clearTimeout(timer);
    if (lacksPrerequisite && running.size === 0) timer = setTimeout(() => abandoned.abort(), ABANDONED_AFTER_MS);
  }
  clearTimeout(timer);
  return events;
}

function describeFailure(failure: EventData.TestFail): string {
  const { message, cause } = failure.details.error;
  if (failureType(failure) !== "hookFailed") return `${failure.name} (${oneLine(message).slice(0, MAX_ERROR_LENGTH)})`;
  // Node's message only names the hook. A server that did not start gives its reason at the end of its output.
  return `${failure.name} (${message}: ${startAndEnd(oneLine(causeText(cause)))})`;
}

/** node:test replaces an error that it cannot serialize with an object that can only be inspected. */
function causeText(cause: unknown): string {
  return cause instanceof Error ? String(cause) : format("%s", cause);
}

function oneLine(message: string): string {
  return message.replaceAll(/\s+/g, " ").trim();
}

function startAndEnd(line: string): string {
  if (line.length <= 2 * MAX_ERROR_LENGTH) return line;
  return `${line.slice(0, MAX_ERROR_LENGTH)} ... ${line.slice(-MAX_ERROR_LENGTH)}`;
}

function failureType({ details }: Failure): string | undefined {
  return (details.error as { failureType?: string } | undefined)?.failureType;
}

/** A failed hook at the top level is also named after its file. */
function isFailureOfFile(file: string, { type, data }: TestEvent): boolean {
  return type === "test:fail" && resolve(data.name) === resolve(file) && failureType(data) !== "hookFailed";
}

/** Whatever is not known to be a timeout or a failed setup counts as a wrong result. */
function isInconclusive(failure: Failure): boolean {
  const cause = failure.details.error?.cause;
  if (isTimeoutFailure(cause)) return true;
  const type = failureType(failure) ?? "";
  if (type === "hookFailed") return (cause as { code?: unknown } | undefined)?.code !== "ERR_ASSERTION";
  return INCONCLUSIVE_FAILURES.includes(type);
}

function missingPrerequisite({ details: { error } }: EventData.TestFail): string | undefined {
  return UNAVAILABLE.exec(`${error.message}\n${causeText(error.cause)}`)?.[1];
}

/** Turns the failures that an `UnavailableError` caused into skips. Other failures in the same file remain failures. */
function skipUnavailable(file: string, events: readonly TestEvent[]): TestEvent[] {
  const failures = events.filter((event) => event.type === "test:fail").map(({ data }) => data);
  const stderr = events.map(({ type, data }) => (type === "test:stderr" ? data.message : "")).join("\n");
  const isFile = (failure: EventData.TestFail): boolean => resolve(failure.name) === resolve(file);
  // An error at the top level of a module arrives as text: on stderr, or as a diagnostic once a test has been registered.
  const notes = events.map(({ type, data }) => (type === "test:diagnostic" ? data.message : "")).join("\n");
  const uncaught = UNAVAILABLE.exec(`${stderr}\n${notes}`)?.[1]?.replace(/" which triggered .*/, "");
  const first = uncaught ?? failures.map(missingPrerequisite).find((reason) => reason !== undefined);
  if (first === undefined) return [...events];

  function reasonFor(failure: EventData.TestFail): string | undefined {
    if (failureType(failure) === "cancelledByParent") {
      // A parent is reported after its children.
      const parent = failures.slice(failures.indexOf(failure)).find(({ nesting }) => nesting < failure.nesting);
      return parent === undefined ? uncaught : reasonFor(parent);
    }
    return (
      missingPrerequisite(failure) ??
      (isFile(failure) && failureType(failure) === "testCodeFailure" ? uncaught : undefined)
    );
  }

  return events.flatMap((event): TestEvent[] => {
    if (event.type === "test:stderr" && uncaught !== undefined) return [];
    if (event.type !== "test:fail") return [event];
    const { data } = event;
    const { error, ...details } = data.details;
    const skip = reasonFor(data);
    // An `after` hook cannot stop a server that never started.
    const isCleanup =
      failureType(data) === "hookFailed" &&
      /of undefined|not iterable|before initialization/.test(causeText(error.cause));
    if (skip !== undefined && details.type !== "suite")
      return [{ type: "test:pass", data: { ...data, details, skip } }];
    if (skip === undefined && !isCleanup && failureType(data) !== "subtestsFailed") return [event];
    // Suites are not counted; their children carry the results.
    return [{ type: "test:pass", data: { ...data, details: { ...details, type: "suite" } } }];
  });
}
