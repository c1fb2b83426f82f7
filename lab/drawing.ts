/** Draws both runs of a scenario as a static SVG file that follows the reader's color scheme. */
import { readFileSync } from "node:fs";
import { transformSync } from "esbuild";
import { text, widthOf } from "./page/picture/canvas.ts";
import { frameOf, picture } from "./page/picture/index.ts";
import { EN } from "./page/texts/en.ts";
import { storyOf } from "./page/texts/index.ts";
import { failed, sign, verdictOf } from "./page/verdict.ts";
import { defaultSettings, play, type Run, type Scenario, SCENARIOS } from "./play.ts";

const WIDTH = 420;
const GAP = 28;
const MARGIN = 18;
const HEAD = 66;
const LINE = 17;

function styles(): string {
  const files = ["colors.css", "picture.css"].map((name) =>
    readFileSync(new URL(`./page/picture/${name}`, import.meta.url), "utf8"),
  );
  return transformSync(files.join(""), { loader: "css", minify: true }).code.trim();
}

/** Uses the default settings and the first seed. */
export async function drawBoth(scenario: Scenario): Promise<string> {
  const runs = Object.values(await play(scenario.id));
  const frame = { ...frameOf(runs), width: WIDTH };
  const verdicts = runs.map((run) => linesOf(run, scenario));
  const head = HEAD + LINE * (Math.max(...verdicts.map((lines) => lines.length)) - 1);
  let height = 0;
  const sides = runs.map((run, index) => {
    const canvas = picture(run, frame, EN, scenario.servers);
    height = Math.max(height, head + canvas.layout.height + MARGIN / 2);
    const x = MARGIN + index * (WIDTH + GAP);
    const title = text("title", x, 32, run.lock === "naive" ? "Naive lock" : "Holdfast");
    const verdict = verdicts[index]?.map((line, row) =>
      text(failed(run) ? "alarm-note" : "note", x, 52 + LINE * row, line),
    );
    return `${title}${verdict?.join("")}<g transform="translate(${x} ${head})">${canvas.shapes()}</g>`;
  });
  const width = 2 * (WIDTH + MARGIN) + GAP;
  const paper = `<rect class="ticket" width="${width}" height="${height}" rx="14"/>`;
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" width="${width}" height="${height}"><style>${styles()}</style>${paper}${sides.join("")}</svg>\n`;
}

/** The verdict, split into one sentence per line if it does not fit on one. */
function linesOf(run: Run, scenario: Scenario): string[] {
  const [first = "", ...others] = verdictOf(run, scenario, defaultSettings(scenario), EN.say);
  const lines = [`${sign(run)} ${first}`, ...others];
  const line = lines.join(" ");
  return widthOf(line) > WIDTH ? lines : [line];
}

/** The gallery page. */
export function gallery(): string {
  const problems = SCENARIOS.map(({ id }) => {
    const { title, naive, fails, holdfast } = storyOf(EN, id);
    return `## ${title}\n\n${naive} ${fails}\n\n![Timelines](${id}.svg)\n\n**Holdfast:** ${holdfast}\n`;
  });
  return [INTRODUCTION, ...problems].join("\n");
}

const INTRODUCTION = `# Laboratory

Each picture shows a naive lock (left) and Holdfast (right) under the same simulated fault. \`npm run lab\` serves an interactive version in English and Chinese.
`;
