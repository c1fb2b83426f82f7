/** Describes the events of a run as sentences in chronological order. Simultaneous events form one moment. */
import type { HistoryEvent } from "../../engine-kit/history/index.ts";
import type { Run } from "../play.ts";
import { joinFaults } from "./faults.ts";
import { type Spans, spansOf } from "./spans.ts";
import { joinSentences, type Sentences } from "./texts/index.ts";

export interface Moment {
  readonly atMs: number;
  readonly text: string;
}

export const SIMULTANEOUS_MS = 60;

export function momentsOf(run: Run, say: Sentences): Moment[] {
  const spans = spansOf(run);
  const found = [
    ...writesOf(run, spans, say),
    ...run.history.flatMap((event) => sentencesOf(event, spans, say).map((text) => ({ atMs: event.atMs, text }))),
    ...joinFaults(run.faults).map((fault) => ({ atMs: fault.atMs, text: say.sentence(say.fault(fault)) })),
    ...leaseEnds(run, spans, say),
  ].sort((left, right) => left.atMs - right.atMs);
  const joined: Moment[] = [];
  for (const moment of found) {
    const last = joined.at(-1);
    if (last === undefined || moment.atMs > last.atMs + SIMULTANEOUS_MS) joined.push(moment);
    else joined[joined.length - 1] = { atMs: last.atMs, text: joinSentences([last.text, moment.text]) };
  }
  return joined;
}

function writesOf({ data }: Run, { tokenNumber }: Spans, say: Sentences): Moment[] {
  const found: Moment[] = [];
  let newest = 0;
  let last = 0;
  for (const { atMs, by, kind, value, token, accepted } of data) {
    const own = tokenNumber(token) ?? 0;
    if (!accepted) found.push({ atMs, text: say.refused(by, own, newest) });
    else if (kind === "write") found.push({ atMs, text: say.writes(by, value, value <= last) });
    newest = Math.max(newest, own);
    if (accepted && kind === "write") last = value;
  }
  return found;
}

function sentencesOf(event: HistoryEvent, { holds, leases, tokenNumber }: Spans, say: Sentences): string[] {
  const { atMs, process: who } = event;
  if (event.kind === "requested") return [say.asks(who)];
  if (event.kind === "granted") {
    const believer = holds.find(({ client, fromMs, toMs }) => client !== who && fromMs < atMs && toMs > atMs);
    return [say.gets(who, tokenNumber(event.token), believer?.client)];
  }
  if (event.kind === "resumed") {
    const { victim } = event;
    const isStale = holds.some((hold) => hold.client === victim && hold.agreedMs < atMs && hold.toMs >= atMs);
    return [say.wakes(victim, isStale)];
  }
  if (event.kind === "lost") {
    // A release also aborts the signal.
    const isWorking = holds.some(({ client, fromMs, toMs }) => client === who && fromMs <= atMs && atMs < toMs);
    return isWorking ? [say.signalAborts(who)] : [];
  }
  // The next holder can learn of a release before the reply reaches the client that sent it.
  if (event.kind === "releasing") {
    const isOwn = holds.some(({ client, agreedMs, toMs }) => client === who && agreedMs === toMs && toMs === atMs);
    return isOwn ? [say.releases(who)] : [];
  }
  if (event.kind !== "released") return [];
  // Without tokens, a release removes the lock of the current holder, even if that is another client.
  const others = leases.find(
    ({ client, toMs, endsMs }) =>
      client !== who &&
      toMs < endsMs - 1 &&
      Math.abs(toMs - atMs) < 10 &&
      !leases.some((renewed) => renewed.client === client && renewed.fromMs === toMs) &&
      holds.some((hold) => hold.client === client && hold.fromMs < atMs && hold.toMs > atMs),
  );
  return others === undefined ? [] : [say.deletes(who, others.client)];
}

/** Reported only for a single server, because one of several can lose a lock without consequences. */
function leaseEnds({ history }: Run, { servers, leases, holds }: Spans, say: Sentences): Moment[] {
  if (servers.length > 1) return [];
  return leases.flatMap(({ client, toMs, endsMs }, index): Moment[] => {
    const next = leases[index + 1];
    if (next?.client === client && next.fromMs <= toMs + 1) return [];
    if (toMs >= endsMs - 1) return [{ atMs: toMs, text: say.leaseEnds(client) }];
    // A deletion by another client is reported separately.
    if (history.some(({ kind, atMs }) => kind === "released" && Math.abs(atMs - toMs) < 10)) return [];
    const holdsOn = holds.some(
      (hold) => hold.client === client && hold.fromMs < toMs && hold.toMs > toMs + SIMULTANEOUS_MS,
    );
    return holdsOn ? [{ atMs: toMs, text: say.taken(client) }] : [];
  });
}
