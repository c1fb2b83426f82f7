/**
 * `node lab/print.ts redis-pause 7` prints both runs of a scenario as JSON. Without arguments, it prints every
 * scenario's outcome.
 */
import { play, SCENARIOS } from "./play.ts";

// Nodes are restarted on purpose, and the engine warns of each.
process.removeAllListeners("warning");
const [id, seed = "1"] = process.argv.slice(2);
if (id !== undefined) console.log(JSON.stringify(await play(id, {}, Number(seed)), undefined, 2));
else
  for (const scenario of SCENARIOS) {
    const { naive, holdfast } = await play(scenario.id);
    for (const run of [naive, holdfast]) {
      const wrong = run.violations.map(({ promise, text }) => `${promise}: ${text}`);
      console.log(`${scenario.id}, ${run.lock}: counter ${run.value} of ${run.additions}. ${wrong.join("; ")}`);
    }
  }
