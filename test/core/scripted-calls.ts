/** Calls that stay pending until the test answers them, so that a test chooses the order and time of each response. */
import assert from "node:assert/strict";
import { setImmediate } from "node:timers/promises";

export class ScriptedCalls {
  #calls = [];

  method(name: string) {
    return (...args) =>
      new Promise((resolve, reject) => {
        /** An error rejects the call. Resolves when the caller has reacted. */
        async function answer(result) {
          (result instanceof Error ? reject : resolve)(result);
          await setImmediate();
        }
        this.#calls.push({ name, args, answer });
      });
  }

  /** Asserts which calls were made since the last check, and returns them. */
  async expect(...names: string[]) {
    await setImmediate();
    const calls = this.#calls.splice(0);
    assert.deepEqual(
      calls.map(({ name }) => name),
      names,
    );
    return calls;
  }

  /** Answers the only new call, and returns its arguments. */
  async answer(name: string, result?: unknown) {
    const [call] = await this.expect(name);
    await call.answer(result);
    return call.args;
  }
}

/** The state of a promise, which a test can read without waiting for it. */
export function observe(promise: Promise<unknown>) {
  const outcome = { state: "pending", value: undefined, error: undefined };
  promise.then(
    (value) => Object.assign(outcome, { state: "fulfilled", value }),
    (error) => Object.assign(outcome, { state: "rejected", error }),
  );
  return outcome;
}

/** A `Progress` that lists the reports of an engine, each with its argument. */
export function recordedProgress() {
  const reports = [];
  const kinds = ["sent", "queued", "failed", "unavailable", "paused", "routed"];
  const record = (kind) => [kind, (...args) => void reports.push([kind, ...args])];
  return { reports, ...Object.fromEntries(kinds.map(record)) };
}
