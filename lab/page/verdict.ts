/** The verdict on a run, by the same rules for both locks. */
import type { Run, Scenario, Settings } from "../play.ts";
import { spansOf } from "./spans.ts";
import type { Sentences } from "./texts/index.ts";

/** Two holders (S1) are reported for either lock, but fail a run only if an update is lost. */
export function failed({ violations, value, additions }: Run): boolean {
  return value < additions || violations.some(({ promise }) => promise !== "S1");
}

export function sign(run: Run): string {
  return failed(run) ? "✗" : "✓";
}

/** Returns one sentence per finding. A scenario with limits reports its counts, and any other reports the counter. */
export function verdictOf(run: Run, scenario: Scenario, settings: Settings, say: Sentences): string[] {
  const { violations, measures, history } = run;
  const limits = scenario.limits?.(settings) ?? {};
  const found: string[] = [];
  const twoMs = spansOf(run).overlaps.reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0);
  if (twoMs > 0) found.push(say.twoHolders(twoMs));
  for (const { by, kind, accepted } of run.data) if (kind === "write" && !accepted) found.push(say.fenced(by));
  if (limits.pollsPerSecond !== undefined) found.push(say.asksAgain(measures.pollsPerSecond));
  if (limits.woken !== undefined) found.push(say.woken(measures.woken));
  if (violations.some(({ promise }) => promise === "L5")) {
    const granted = new Set(history.flatMap((event) => (event.kind === "granted" ? [event.id] : [])));
    const waiting = history.find((event) => event.kind === "requested" && !granted.has(event.id));
    found.push(say.waitsForEver(waiting?.process ?? ""));
  } else if (limits.freeMs !== undefined) found.push(say.idle(measures.freeMs));
  if (found.length === 0) found.push(say.oneHolder());
  if (Object.keys(limits).length === 0) found.push(say.counted(run.additions, run.value));
  return found;
}
