/** A reporter for node:test that prints the start and the end of each test as they happen, for run-test.ts. */
import type { TestEvent } from "node:test/reporters";

export const EVENT_PREFIX = "test event: ";
const MAX_ERROR_LENGTH = 200;

export interface Progress {
  readonly state: "started" | "passed" | "failed" | "skipped";
  readonly name: string;
  readonly error?: string;
}

function progressOf({ type, data }: TestEvent): Progress | undefined {
  if (type === "test:dequeue" && data.type !== "suite") return { state: "started", name: data.name };
  if (type !== "test:complete") return undefined;
  const { name, details, skip } = data;
  if (details.error !== undefined)
    return { state: "failed", name, error: details.error.message.slice(0, MAX_ERROR_LENGTH) };
  if (details.type === "suite") return undefined;
  return { state: skip === undefined ? "passed" : "skipped", name };
}

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of events) {
    const progress = progressOf(event);
    if (progress !== undefined) yield `\n${EVENT_PREFIX}${JSON.stringify(progress)}\n`;
  }
}
