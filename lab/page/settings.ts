/** The form for the scenario, its settings and the seed. It is rebuilt from each scenario's ranges. */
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

export function drawSettings({ scenario, settings, seed }: View, texts: Texts): void {
  const form = find("form");
  const key = `${scenario.id} ${document.documentElement.lang}`;
  // Rebuilding the form would remove a slider while it is being dragged.
  if (form.dataset["made"] !== key) {
    form.dataset["made"] = key;
    form.innerHTML = formOf(scenario, texts);
  }
  field("problem").value = scenario.id;
  // Do not overwrite the field while the reader is typing in it.
  if (document.activeElement !== field("seed")) field("seed").value = String(seed);
  for (const [name, value] of Object.entries(settings)) {
    field(name).value = String(value);
    find(`output[for="${name}"]`).textContent = isTime(name) ? `${(value / 1000).toFixed(1)} s` : String(value);
  }
}

function formOf({ settings }: Scenario, texts: Texts): string {
  const { labels } = texts;
  const groups = Object.entries(SERVERS).map(([servers, name]) => {
    const options = SCENARIOS.filter((each) => each.servers === servers).map(
      ({ id }) => `<option value="${id}">${escaped(storyOf(texts, id).title)}</option>`,
    );
    return options.length === 0 ? "" : `<optgroup label="${name}">${options.join("")}</optgroup>`;
  });
  const sliders = Object.entries(settings).map(([name, range]) => slider(name, range, texts.settings[name] ?? name));
  return `<select name="problem" aria-label="${labels.problem}">${groups.join("")}</select>
    ${sliders.join("")}
    <label><span>${labels.seed}</span><input name="seed" type="number" min="1" max="${MAX_SEED}" />
    <button type="button" name="another" aria-label="${labels.another}" title="${labels.another}">↻</button></label>`;
}

function slider(name: string, { least, most, step }: Range, label: string): string {
  return `<label><span>${label}</span><input id="${name}" name="${name}" type="range" min="${least}" max="${most}" step="${step}" /><output for="${name}"></output></label>`;
}
