/** Controls the current time of both runs: playback, stepping between events and seeking. */
import { field, find } from "./elements.ts";
import { type Panel, secondsOf } from "./panel.ts";
import { SIMULTANEOUS_MS } from "./moments.ts";
import type { Texts } from "./texts/index.ts";

/** Playback is faster than real time, so that a ten-second run stays watchable. */
const SPEED = 1.2;

export class Player {
  /** If undefined, the whole run is shown. */
  nowMs: number | undefined;
  readonly #panels: readonly Panel[];
  readonly #moved: () => void;
  #endMs = 1;
  #texts: Texts | undefined;
  #frame = 0;

  /** `moved` is called when the reader selects a time. */
  constructor(panels: readonly Panel[], moved: () => void) {
    this.#panels = panels;
    this.#moved = moved;
    field("play").addEventListener("click", () => this.#play());
    field("back").addEventListener("click", () => this.#step(-1));
    field("next").addEventListener("click", () => this.#step(1));
    field("moment").addEventListener("input", () => this.moveTo(Number(field("moment").value)));
  }

  draw(endMs: number, texts: Texts): void {
    this.#endMs = endMs;
    this.#texts = texts;
    field("moment").max = String(endMs);
    for (const name of ["back", "next", "moment"] as const) field(name).setAttribute("aria-label", texts.labels[name]);
    // A new setting may have shortened the runs.
    if (this.nowMs !== undefined && this.nowMs >= endMs) this.moveTo(undefined);
    else this.show();
  }

  show(): void {
    const atMs = this.nowMs ?? this.#endMs;
    for (const panel of this.#panels) panel.show(this.nowMs);
    field("moment").value = String(atMs);
    field("moment").setAttribute("aria-valuetext", secondsOf(atMs));
    find("[name=clock]").textContent = secondsOf(atMs);
    find("[name=play]").textContent = this.#texts?.labels[this.#frame === 0 ? "play" : "stop"] ?? "";
  }

  moveTo(ms: number | undefined): void {
    cancelAnimationFrame(this.#frame);
    this.#frame = 0;
    this.nowMs = ms === undefined || ms >= this.#endMs ? undefined : ms;
    this.show();
    this.#moved();
  }

  #play(): void {
    if (this.#frame !== 0) {
      this.moveTo(this.nowMs);
      return;
    }
    const fromMs = this.nowMs ?? 0;
    const startedAtMs = performance.now();
    const tick = (atMs: number): void => {
      const nowMs = fromMs + Math.max(0, atMs - startedAtMs) * SPEED;
      if (nowMs >= this.#endMs) {
        this.moveTo(undefined);
        return;
      }
      this.nowMs = nowMs;
      this.#frame = requestAnimationFrame(tick);
      this.show();
    };
    this.#frame = requestAnimationFrame(tick);
  }

  #step(by: 1 | -1): void {
    const times = this.#panels.flatMap(({ moments }) => moments.map(({ atMs }) => atMs)).sort((a, b) => a - b);
    const hereMs = this.nowMs ?? (by === 1 ? -1 : this.#endMs);
    const next =
      by === 1 ? times.find((atMs) => atMs > hereMs) : times.findLast((atMs) => atMs < hereMs - SIMULTANEOUS_MS - 1);
    // Skips to the last of several simultaneous events.
    this.moveTo(next === undefined ? (by === 1 ? undefined : 0) : next + SIMULTANEOUS_MS);
  }
}
