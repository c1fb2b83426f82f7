/** The structured results of a step of the release check. Its program appends them to the file that `--results` names. */
import { appendFileSync, existsSync, readFileSync } from "node:fs";

export interface Finding {
  /**
   * - "failed": a violation or a wrong result, which is final.
   * - "inconclusive": a timeout, or too little evidence. The step may run once more.
   * - "note": reported without blocking.
   * - "summary": the totals, which show that the program reached its end.
   */
  readonly kind: "failed" | "inconclusive" | "note" | "summary";
  readonly text: string;
  /** The test file, if any, which can be repeated without the others. */
  readonly file?: string;
}

/** Does nothing without a `path`. Call it as soon as a result is known, so that a later hang cannot hide a failure. */
export function recordFindings(path: string | undefined, findings: readonly Finding[]): void {
  if (path === undefined) return;
  // Flushed, so that a crash of the machine cannot erase a failure.
  appendFileSync(path, findings.map((finding) => `${JSON.stringify(finding)}\n`).join(""), { flush: true });
}

export function readFindings(path: string): Finding[] {
  const lines = existsSync(path) ? readFileSync(path, "utf8").split("\n") : [];
  return lines.filter((line) => line !== "").map((line) => JSON.parse(line) as Finding);
}
