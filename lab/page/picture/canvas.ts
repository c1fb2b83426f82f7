/** The layout and shapes of a run's picture. Colors come from the classes in `picture.css`. */
import type { Spans } from "../spans.ts";

export interface Frame {
  readonly width: number;
  readonly endMs: number;
  /** The longest lease, which is drawn at the full height of the server's row. */
  readonly leaseMs: number;
}

export const LEFT = 64;
const RIGHT = 14;
export const TOP = 4;
const FIRST_LANE = 92;
export const STRIP = 24;
const LATIN_WIDTH = 6.6;
const CHINESE_WIDTH = 12.5;

/** Lanes have room for labels only if there are few clients. */
export interface Layout {
  readonly bar: number;
  readonly counter: number;
  readonly axis: number;
  readonly height: number;
  lane(client: string): number;
}

export function layoutOf({ clients }: Pick<Spans, "clients">): Layout {
  const [bar, pitch] = clients.length < 3 ? [28, 80] : clients.length < 5 ? [28, 62] : [16, 28];
  const lane = (client: string): number => FIRST_LANE + Math.max(0, clients.indexOf(client)) * pitch;
  const counter = FIRST_LANE + (clients.length - 1) * pitch + bar + 38;
  const axis = counter + STRIP + 30;
  return { bar, lane, counter, axis, height: axis + 22 };
}

export function scaleOf({ width, endMs }: Pick<Frame, "width" | "endMs">): {
  readonly x: (ms: number) => number;
  readonly ms: (x: number) => number;
} {
  const room = width - LEFT - RIGHT;
  return {
    x: (ms) => Math.round((LEFT + (ms / endMs) * room) * 10) / 10,
    ms: (x) => Math.max(0, Math.min(endMs, ((x - LEFT) / room) * endMs)),
  };
}

/** Clients cycle through four colors. Their names are drawn next to their lanes. */
export function colorOf(client: string): string {
  return /^[A-Z]$/.test(client) ? ("ABCD"[(client.charCodeAt(0) - 65) % 4] ?? "A") : "other";
}

/** An estimate, because no browser is available to measure text when files are exported. */
export function widthOf(text: string): number {
  const chinese = text.match(/[\u2e80-\uffff]/g)?.length ?? 0;
  return chinese * CHINESE_WIDTH + (text.length - chinese) * LATIN_WIDTH;
}

export class Canvas {
  readonly frame: Frame;
  readonly layout: Layout;
  readonly right: number;
  readonly x: (ms: number) => number;
  readonly #shapes: string[] = [];
  readonly #labels: string[] = [];

  constructor(frame: Frame, layout: Layout) {
    this.frame = frame;
    this.layout = layout;
    this.right = frame.width - RIGHT;
    this.x = scaleOf(frame).x;
  }

  put(...shapes: readonly string[]): void {
    this.#shapes.push(...shapes);
  }

  /** Labels are drawn on top of the cover that hides future events, so each appears in full at its time. */
  label(fromMs: number, ...shapes: readonly string[]): void {
    this.#labels.push(`<g data-from="${fromMs}">${shapes.join("")}</g>`);
  }

  /** Spans a time interval. */
  span(kind: string, fromMs: number, toMs: number, y: number, height: number, more = ""): void {
    const [from, to] = [this.x(fromMs), this.x(Math.max(fromMs, toMs))];
    const width = Math.round((to - from) * 10) / 10;
    this.put(`<rect class="${kind}" x="${from}" y="${y}" width="${width}" height="${height}"${more}/>`);
  }

  /** A label below the counter, kept inside the picture. */
  note(kind: string, atMs: number, words: string): void {
    const half = widthOf(words) / 2;
    const at = Math.min(Math.max(this.x(atMs), LEFT + half), this.frame.width - half);
    this.label(atMs, text(`small middle ${kind}`, at, this.layout.counter + STRIP + 17, words));
  }

  /** `cover` is drawn between the shapes and the labels. */
  shapes(cover = ""): string {
    return this.#shapes.join("") + cover + this.#labels.join("");
  }

  svg(cover: string): string {
    const { width } = this.frame;
    const { height } = this.layout;
    return `<svg viewBox="0 0 ${width} ${height}" width="${width}" height="${height}">${this.shapes(cover)}</svg>`;
  }
}

export function text(kind: string, x: number, y: number, words: string | number): string {
  const escaped = String(words).replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  return `<text class="${kind}" x="${Math.round(x * 10) / 10}" y="${y}">${escaped}</text>`;
}

export function vertical(kind: string, x: number, fromY: number, toY: number): string {
  return `<path class="${kind}" d="M${x} ${fromY}V${toY}"/>`;
}
