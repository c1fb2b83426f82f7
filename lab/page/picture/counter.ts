/** The bottom of the picture: the counter that the lock protects, its writes, and the tokens that it has seen. */
import type { Run } from "../../run.ts";
import type { Spans } from "../spans.ts";
import type { Texts } from "../texts/index.ts";
import { type Canvas, colorOf, STRIP, text, vertical } from "./canvas.ts";

export function drawCounter(canvas: Canvas, run: Run, spans: Spans, { labels }: Texts): void {
  const { x, frame, layout } = canvas;
  const top = layout.counter;
  canvas.put(text("lane", 0, top + 16.5, labels.counter));
  const writes = run.data.filter(({ kind }) => kind === "write");
  const tokens = run.data.filter(({ kind, token }) => kind === "read" && token !== null);

  // The counter's value between consecutive writes.
  const values = [{ atMs: 0, by: "", value: 0 }, ...writes.filter(({ accepted }) => accepted)];
  for (const [index, { atMs, by, value }] of values.entries()) {
    const toMs = values[index + 1]?.atMs ?? frame.endMs;
    canvas.span(by === "" ? "value" : `value-${colorOf(by)}`, atMs, toMs, top, STRIP);
    const start = tokens.reduce(
      (at, read) => (Math.abs(x(read.atMs) - at - 4) < 12 ? x(read.atMs) + 11 : at),
      x(atMs) + 6,
    );
    if (x(toMs) - start > 9) canvas.put(text(`value-text ink-${colorOf(by)}`, start, top + 17, value));
    if (index > 0 && value <= (values[index - 1]?.value ?? 0)) canvas.note("alarm-note", atMs, labels.lost);
  }

  for (const { atMs, by, token, accepted } of writes) {
    const at = x(atMs);
    canvas.put(vertical(`write line-${colorOf(by)}`, at, layout.lane(by) + layout.bar, top));
    if (accepted) continue;
    const y = top + STRIP / 2;
    const cross = `<path class="cross" d="M${at - 3.5} ${y - 3.5}l7 7m0 -7l-7 7"/>`;
    canvas.label(atMs, `<circle class="refused" cx="${at}" cy="${y}" r="9"/>`, cross);
    const newest = run.data.findLast((other) => other.accepted && other.atMs < atMs)?.token ?? null;
    canvas.note("note", atMs, `${labels.refused}: ${spans.tokenNumber(token)} < ${spans.tokenNumber(newest)}`);
  }

  for (const { atMs, by, token } of tokens) {
    const [at, colour] = [x(atMs), colorOf(by)];
    canvas.put(vertical(`read line-${colour}`, at, layout.lane(by) + layout.bar, top - 6));
    canvas.put(`<rect class="seen line-${colour}" x="${at - 7}" y="${top - 9}" width="14" height="15" rx="3"/>`);
    canvas.put(text(`seen-text ink-${colour} middle`, at, top + 2.5, spans.tokenNumber(token) ?? ""));
  }
}
