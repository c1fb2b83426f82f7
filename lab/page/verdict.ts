/** Formats the checker's verdict on a run. */
import type { Run, Scenario, Settings } from "../play.ts";
import type { Sentences } from "./texts/index.ts";

export function failed({ violations }: Run): boolean {
  return violations.length > 0;
}

export function sign(run: Run): string {
  return failed(run) ? "✗" : "✓";
}

/** Returns one sentence per finding. A scenario with limits reports its counts, and any other reports the counter. */
export function verdictOf(run: Run, scenario: Scenario, settings: Settings, say: Sentences): string[] {
  const { violations, measures, history } = run;
  const limits = scenario.limits?.(settings) ?? {};
  const found: string[] = [];
  const twoMs = violations
    .filter(({ promise }) => promise === "S1")
    .reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0);
  if (twoMs > 0) found.push(say.twoHolders(twoMs));
  if (limits.commandsPerSecond !== undefined) found.push(say.asksAgain(measures.commandsPerSecond));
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
