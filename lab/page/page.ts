/** The page's entry point. Every change of the settings simulates both locks again in the browser. */
import { defaultSettings, play, type Runs, SCENARIOS } from "../play.ts";
import { readAddress, seedIn, type View, writeAddress } from "./address.ts";
import { listenForDrags } from "./drag.ts";
import { field, find } from "./elements.ts";
import { legendOf } from "./legend.ts";
import { colored, Panel } from "./panel.ts";
import { frameOf } from "./picture/index.ts";
import { Player } from "./player.ts";
import { drawSettings } from "./settings.ts";
import { spansOf } from "./spans.ts";
import { type Label, storyOf, textsIn } from "./texts/index.ts";

/** Browsers limit how often the URL may change. */
const ADDRESS_AFTER_MS = 200;

let view = readAddress();
let runs: Runs | undefined;
/** While the end of a pause is dragged, the scale does not shrink. */
let dragsPause = false;
let endMs = 0;

const panels = [new Panel("naive"), new Panel("holdfast")];
const player = new Player(panels, () => change({ atMs: player.nowMs }));

let writing: ReturnType<typeof setTimeout> | undefined;
function change(changes: Partial<View>): void {
  view = { ...view, ...changes };
  clearTimeout(writing);
  writing = setTimeout(() => writeAddress(view), ADDRESS_AFTER_MS);
}

let isPlaying = false;
/** Simulations run one at a time. While a setting is dragged, only its latest value is simulated next. */
async function replay(): Promise<void> {
  drawSettings(view, textsIn(view.language));
  if (isPlaying) return;
  isPlaying = true;
  find(".runs").ariaBusy = "true";
  try {
    for (let latest = false; !latest;) {
      const { scenario, settings, seed } = view;
      const found = await play(scenario.id, settings, seed);
      latest = scenario === view.scenario && settings === view.settings && seed === view.seed;
      if (scenario !== view.scenario) continue;
      runs = found;
      draw();
    }
  } finally {
    isPlaying = false;
    find(".runs").ariaBusy = "false";
  }
}

function draw(): void {
  const { scenario, language } = view;
  const texts = textsIn(language);
  const { labels } = texts;
  const story = storyOf(texts, scenario.id);
  document.documentElement.lang = language;
  document.title = `${story.title} · Holdfast`;
  find("h1").textContent = story.title;
  find(".lead").innerHTML = colored(story.naive);
  for (const each of document.querySelectorAll<HTMLElement>("[data-label]"))
    each.textContent = labels[each.dataset["label"] as Label];
  for (const each of document.querySelectorAll<HTMLElement>("[data-language]"))
    each.setAttribute("aria-pressed", String(each.dataset["language"] === language));
  find("[data-lock=naive] h2").textContent = labels.naiveLock;
  find("pre code").textContent = find(`script[data-source="${scenario.source}"]`).textContent;
  drawSettings(view, texts);
  if (runs === undefined) return;
  const frame = frameOf([runs.naive, runs.holdfast]);
  endMs = dragsPause ? Math.max(endMs, frame.endMs) : frame.endMs;
  for (const panel of panels) panel.draw(runs[panel.lock], view, { ...frame, endMs }, texts);
  find(".legend").innerHTML = legendOf(
    [spansOf(runs.naive), spansOf(runs.holdfast)],
    "pauseMs" in scenario.settings,
    texts,
  );
  find(".tables").innerHTML = panels.map((panel) => panel.table(texts)).join("");
  player.draw(endMs, texts);
}

find("form").addEventListener("submit", (event) => event.preventDefault());
find("form").addEventListener("input", () => {
  const scenario = SCENARIOS.find(({ id }) => id === field("problem").value) ?? view.scenario;
  if (scenario !== view.scenario) {
    runs = undefined;
    player.moveTo(undefined);
    change({ scenario, settings: defaultSettings(scenario) });
  } else {
    const settings = Object.fromEntries(
      Object.keys(scenario.settings).map((name) => [name, Number(field(name).value)]),
    );
    change({ settings, seed: seedIn(field("seed").value) ?? view.seed });
  }
  void replay();
});
find("form").addEventListener("click", (event) => {
  if ((event.target as HTMLButtonElement).name !== "another") return;
  change({ seed: 1 + Math.floor(Math.random() * 9_999) });
  void replay();
});
for (const each of document.querySelectorAll<HTMLElement>("[data-language]"))
  each.addEventListener("click", () => {
    change({ language: each.dataset["language"] ?? "en" });
    draw();
  });
for (const { figure } of panels)
  listenForDrags(figure, {
    endMs: () => endMs,
    moment: (ms) => player.moveTo(ms),
    pause: (ms) => {
      const range = view.scenario.settings["pauseMs"];
      if (range === undefined) return;
      dragsPause = true;
      const pauseMs = Math.min(range.most, Math.max(range.least, Math.round(ms / range.step) * range.step));
      change({ settings: { ...view.settings, pauseMs } });
      void replay();
    },
    dropped: () => {
      if (!dragsPause) return;
      dragsPause = false;
      void replay();
    },
  });
addEventListener("resize", draw);
addEventListener("hashchange", () => {
  runs = undefined;
  view = readAddress();
  player.nowMs = view.atMs;
  void replay();
});
player.nowMs = view.atMs;
draw();
await replay();
