/** S3: once a later holder has accessed the fenced resource, an earlier one can no longer write. */
import type { History, Operation, Write } from "../operation.ts";
import { describe, type Violation } from "../violation.ts";

/** O(n log n), resource by resource. */
export function* writes(history: History): Generator<Violation> {
  const resources = new Map<string, Write[]>();
  for (const write of history.writes) {
    const list = resources.get(write.resource);
    if (list === undefined) resources.set(write.resource, [write]);
    else list.push(write);
  }
  for (const [resource, list] of resources) {
    yield* inRealTime(list);
    if (history.resources.has(resource)) yield* asRemembered(list, resource);
  }
  for (const id of history.unknownWrites) {
    const text = `a resource applied the write ${id}, which is unknown or was applied twice`;
    yield { promise: "S3", text, operations: [], fromMs: history.endMs, toMs: history.endMs };
  }
}

/** Later holders have the higher token; without tokens, the later grant. */
function precedes(earlier: Operation, later: Operation): boolean {
  if (earlier.token !== undefined && later.token !== undefined) return earlier.token < later.token;
  return (earlier.grantedAtMs ?? 0) < (later.grantedAtMs ?? 0);
}

/** No write is accepted if it began after a later holder's write was accepted. */
function* inRealTime(list: readonly Write[]): Generator<Violation> {
  const accepted = list.filter(({ answer }) => answer?.accepted === true);
  const byAnswer = accepted.toSorted((left, right) => (left.answer?.atMs ?? 0) - (right.answer?.atMs ?? 0));
  let next = 0;
  let latest: Write | undefined;
  for (const write of accepted.sort((left, right) => left.startedAtMs - right.startedAtMs)) {
    for (; next < byAnswer.length; next++) {
      const earlier = byAnswer[next];
      if (earlier?.answer === undefined || earlier.answer.atMs > write.startedAtMs) break;
      if (latest === undefined || precedes(latest.operation, earlier.operation)) latest = earlier;
    }
    if (latest !== undefined && precedes(write.operation, latest.operation))
      yield violation(latest, write, "was accepted after a write of");
  }
}

/** In the resource's own record, no holder writes after a later one, and the fence's responses match that record. */
function* asRemembered(list: readonly Write[], resource: string): Generator<Violation> {
  const applied = list.filter((each) => each.position !== undefined);
  let latest: Write | undefined;
  for (const write of applied.sort((left, right) => (left.position ?? 0) - (right.position ?? 0))) {
    if (latest !== undefined && precedes(write.operation, latest.operation))
      yield violation(latest, write, "took effect after a write of");
    else latest = write;
  }
  for (const write of list) {
    if (write.answer === undefined || write.answer.accepted === (write.position !== undefined)) continue;
    const what = write.answer.accepted ? "was accepted but not stored" : "was rejected but stored";
    const text = `a write of ${describe(write.operation)} to ${JSON.stringify(resource)} ${what}`;
    yield { promise: "S3", text, operations: [write.operation], fromMs: write.startedAtMs, toMs: write.answer.atMs };
  }
}

function violation(later: Write, write: Write, what: string): Violation {
  const text = `a write under ${describe(write.operation)} ${what} ${describe(later.operation)}`;
  const toMs = Math.max(write.answer?.atMs ?? write.startedAtMs, later.answer?.atMs ?? later.startedAtMs);
  const fromMs = Math.min(later.startedAtMs, write.startedAtMs);
  return { promise: "S3", text, operations: [later.operation, write.operation], fromMs, toMs };
}
