/** Shows one of the two runs: its verdict, its picture and its latest event. */
import type { Run } from "../play.ts";
import type { View } from "./address.ts";
import { escaped, find } from "./elements.ts";
import { type Moment, momentsOf } from "./moments.ts";
import { colorOf, type Frame, picture, scaleOf } from "./picture/index.ts";
import { joinSentences, storyOf, type Texts } from "./texts/index.ts";
import { failed, sign, verdictOf } from "./verdict.ts";

const MIN_WIDTH = 240;

export class Panel {
  readonly lock: Run["lock"];
  readonly figure: HTMLElement;
  moments: readonly Moment[] = [];
  readonly #element: HTMLElement;
  #endMs = 1;

  constructor(lock: Run["lock"]) {
    this.lock = lock;
    this.#element = find(`[data-lock="${lock}"]`);
    this.figure = find("figure", this.#element);
  }

  /** A page that is not shown yet has no width. */
  get width(): number {
    return Math.max(MIN_WIDTH, Math.floor(this.figure.clientWidth));
  }

  draw(run: Run, { scenario, settings }: View, { endMs, leaseMs }: Omit<Frame, "width">, texts: Texts): void {
    const { labels } = texts;
    const story = storyOf(texts, scenario.id);
    this.#endMs = endMs;
    this.moments = momentsOf(run, texts.say);
    const verdict = `${sign(run)} ${joinSentences(verdictOf(run, scenario, settings, texts.say))}`;
    this.#element.classList.toggle("broken", failed(run));
    find(".verdict", this.#element).textContent = verdict;
    const words =
      run.lock === "naive"
        ? failed(run)
          ? story.fails
          : `${labels.sound} ${story.change}`
        : failed(run)
          ? labels.defect
          : story.holdfast;
    find(".story", this.#element).innerHTML = colored(words);
    this.figure.setAttribute("aria-label", verdict);
    const canvas = picture(run, { width: this.width, endMs, leaseMs }, texts, scenario.servers);
    const { axis } = canvas.layout;
    const present = `<path class="present" d="M0 0V${axis}"/>`;
    this.figure.innerHTML = canvas.svg(`<rect class="future" y="0" height="${axis + 1}"/>${present}`);
  }

  /** Hides future events and describes the latest one. If the time is undefined, the whole run is shown. */
  show(nowMs: number | undefined): void {
    const { figure } = this;
    const at = scaleOf({ width: this.width, endMs: this.#endMs }).x(nowMs ?? this.#endMs);
    const future = figure.querySelector(".future");
    future?.setAttribute("x", String(at));
    future?.setAttribute("width", String(Math.max(0, this.width - at)));
    const present = figure.querySelector(".present");
    present?.setAttribute("transform", `translate(${at} 0)`);
    for (const each of [future, present]) each?.toggleAttribute("hidden", nowMs === undefined);
    for (const each of figure.querySelectorAll<SVGElement>("[data-from]"))
      each.style.display = Number(each.dataset["from"]) <= (nowMs ?? Infinity) ? "" : "none";
    const last = this.moments.findLast(({ atMs }) => atMs <= (nowMs ?? Infinity));
    const words = last === undefined ? "" : `<time>${secondsOf(last.atMs)}</time>${colored(last.text)}`;
    const now = find(".now", this.#element);
    // A screen reader reads every change.
    if (now.dataset["words"] !== words) now.innerHTML = now.dataset["words"] = words;
  }

  /** A text alternative to the picture. */
  table({ labels }: Texts): string {
    const rows = this.moments.map(
      ({ atMs, text }) => `<tr><th scope="row">${secondsOf(atMs)}</th><td>${colored(text)}</td></tr>`,
    );
    const title = this.lock === "naive" ? labels.naiveLock : "Holdfast";
    return `<table><caption>${title}</caption><thead><tr><th scope="col">${labels.time}</th><th scope="col">${labels.event}</th></tr></thead><tbody>${rows.join("")}</tbody></table>`;
  }
}

export function secondsOf(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}

/** Colors the clients' names. No text uses "A" as an ordinary word. */
export function colored(words: string): string {
  return escaped(words).replaceAll(/\b[A-Z]\b/g, (name) => `<b class="ink-${colorOf(name)}">${name}</b>`);
}
