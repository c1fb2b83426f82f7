/** The form for the scenario, its settings and the seed. The sliders come from each scenario's ranges. */
import { type Range, type Scenario, SCENARIOS } from "../play.ts";
import { MAX_SEED, type View } from "./address.ts";
import { escaped, field, find } from "./elements.ts";
import { storyOf, type Texts } from "./texts/index.ts";

const SERVERS: Readonly<Record<Scenario["servers"], string>> = {
  mysql: "MySQL",
  redis: "Redis",
  redlock: "Redlock",
  zookeeper: "ZooKeeper",
};

export function isTime(name: string): boolean {
  return name.endsWith("Ms");
}

export function drawSettings({ scenario, settings, seed, language }: View, texts: Texts): void {
  const { labels } = texts;
  const sliders = Object.entries(scenario.settings).map(([name, range]) =>
    slider(name, range, texts.settings[name] ?? name),
  );
  fill(find(".sliders"), `${scenario.id} ${language}`, sliders.join(""));
  fill(field("problem"), language, scenarioOptions(texts));
  field("problem").ariaLabel = labels.problem;
  field("another").ariaLabel = labels.another;
  field("another").title = labels.another;
  field("seed").max = String(MAX_SEED);
  field("problem").value = scenario.id;
  // Do not overwrite the field while the reader is typing in it.
  if (document.activeElement !== field("seed")) field("seed").value = String(seed);
  for (const [name, value] of Object.entries(settings)) {
    field(name).value = String(value);
    find(`output[for="${name}"]`).textContent = isTime(name) ? timeOf(value, scenario.settings[name]) : String(value);
  }
}

/** With enough digits to tell the positions of the slider apart. */
function timeOf(ms: number, range: Range | undefined): string {
  return `${(ms / 1000).toFixed((range?.step ?? 0) % 100 === 0 ? 1 : 2)} s`;
}

/** Replaces the content only for a new `key`, because a control that is replaced loses the focus and ends a drag. */
function fill(element: HTMLElement, key: string, html: string): void {
  if (element.dataset["key"] === key) return;
  element.dataset["key"] = key;
  element.innerHTML = html;
}

function scenarioOptions(texts: Texts): string {
  const groups = Object.entries(SERVERS).map(([servers, name]) => {
    const options = SCENARIOS.filter((each) => each.servers === servers).map(
      ({ id }) => `<option value="${id}">${escaped(storyOf(texts, id).title)}</option>`,
    );
    return options.length === 0 ? "" : `<optgroup label="${name}">${options.join("")}</optgroup>`;
  });
  return groups.join("");
}

function slider(name: string, { least, most, step }: Range, label: string): string {
  return `<label><span>${label}</span><input id="${name}" name="${name}" type="range" min="${least}" max="${most}" step="${step}" /><output for="${name}"></output></label>`;
}
