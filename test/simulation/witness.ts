/** Watches a queue from the server's side and compares every change with the pure rule. */
import { heldPrefix, type Wish } from "../../src/core/contract/queue.ts";

export interface Standing extends Wish {
  readonly requestId: string;
  readonly token: bigint | undefined;
  /** The end of its lease, on the server's clock. */
  readonly expiresAtMs: number;
}

/** The request id of a hold that only its minimum hold keeps: it has its token still, and is no request any more. */
export const keptId = (token: bigint | undefined): string => `kept ${token}`;

interface Before {
  readonly queue: readonly Standing[];
  readonly lastToken: bigint;
}

export class Witness {
  readonly #before = new Map<string, Before>();

  /** The queue of `name` is now `queue`, one verb after the last look. Returns what is against the rule. */
  look(name: string, queue: readonly Standing[], nowMs: number): string[] {
    const before = this.#before.get(name) ?? { queue: [], lastToken: 0n };
    const wrong = [...compare(before, queue, nowMs)].map((text) => `${text} in ${name}`);
    const tokens = queue.map(({ token }) => token ?? 0n);
    const lastToken = tokens.reduce((most, token) => (token > most ? token : most), before.lastToken);
    this.#before.set(name, { queue: [...queue], lastToken });
    return wrong;
  }
}

function* compare({ queue: earlier, lastToken }: Before, queue: readonly Standing[], nowMs: number): Generator<string> {
  // Whoever had run out and stands here again has queued anew, perhaps by a late repetition of its own request.
  const alive = (position: number): boolean => (earlier[position]?.expiresAtMs ?? -Infinity) > nowMs;
  const positions = new Map(
    earlier.flatMap(({ requestId }, position) => (alive(position) ? [[requestId, position] as const] : [])),
  );
  const holds = new Map(earlier.map(({ token }, position) => [keptId(token), position]));
  const present = new Set(queue.map(({ requestId }) => requestId));
  const gone = earlier.filter(({ requestId }) => !present.has(requestId));
  if (gone.filter(({ expiresAtMs }) => expiresAtMs > nowMs).length > 1) yield "S4: one verb has ended several requests";
  let last = -1;
  let heldBefore = 0;
  for (const [index, { requestId, token }] of queue.entries()) {
    const former = earlier[index];
    // A hold that was handed over: another request stands where it stood.
    const isTakenOver =
      token !== undefined && former?.token !== undefined && alive(index) && !present.has(former.requestId);
    const position =
      positions.get(requestId) ?? holds.get(requestId) ?? (isTakenOver ? index : earlier.length + queue.length);
    if (position < last) yield "order: somebody has overtaken";
    last = position;
    if (earlier[position]?.token !== undefined) heldBefore++;
  }
  const held = heldPrefix(queue, heldBefore);
  if (queue.some(({ token }, position) => (token !== undefined) !== position < held))
    yield `S1: ${held} requests are to be held, it is ${queue.map(({ token }) => (token === undefined ? "pending" : "held")).join(", ")}`;
  let highest = lastToken;
  for (const { token } of queue.slice(heldBefore)) {
    if (token === undefined) break;
    if (token <= highest) yield `S2: token ${token} after ${highest}`;
    highest = token;
  }
}
