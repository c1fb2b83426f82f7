/**
 * node:test judges a file by its exit code, and ignores that code once one of its tests has failed. A timeout could
 * therefore hide a crash or an uncaught error, and an exit with code 0 could hide every test after it.
 */
import { resolve } from "node:path";
import type { TestEvent } from "node:test/reporters";

/** node:test reports such an error only as text. */
const LATE_ERROR = /^Error: Test "(.*)" at .* generated asynchronous activity after the test ended/;

/** The failures that the `events` of `file` show, but for which they have no failed result. */
export function hiddenFailures(file: string, events: readonly TestEvent[]): string[] {
  const running = new Set<string>();
  const passed = new Set<string>();
  const lateErrors: string[] = [];
  let hasEndedNormally = false;
  for (const { type, data } of events) {
    if (type === "test:dequeue" && resolve(data.name) !== resolve(file)) running.add(data.name);
    if (type === "test:pass" || type === "test:fail") running.delete(data.name);
    if (type === "test:pass") passed.add(data.name);
    // The process sends a summary that names its file, and `run` adds one that does not.
    if (type === "test:summary" && data.file !== undefined) hasEndedNormally = true;
    if (type === "test:diagnostic") {
      const test = LATE_ERROR.exec(data.message)?.[1];
      // After its own failure, a test has been cleaned up, which can cause any error.
      if (test !== undefined && passed.has(test)) lateErrors.push(data.message);
    }
  }
  if (hasEndedNormally) return lateErrors;
  return [...lateErrors, ...[...running].map((test) => `${test} (the process ended during this test)`)];
}
