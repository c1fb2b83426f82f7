/** What a look at the place where locks live brings to light: `diagnose()` and `holdfast doctor`. */
import { ConfigError } from "../../runtime/errors.ts";

/** One thing that was looked at. Never holds a secret. */
export interface Finding {
  /** What was looked at: "version", "persistence", "wake-ups" … */
  readonly subject: string;
  readonly found: string;
  /** "unsafe": it works, but a lock may be lost, or held by two. "broken": no lock can be had until it is mended. */
  readonly verdict: "good" | "unsafe" | "broken";
  /** What to do. Empty when there is nothing to do. */
  readonly advice: string;
}

export function good(subject: string, found: string, advice = ""): Finding {
  return { subject, found, verdict: "good", advice };
}

export function unsafe(subject: string, found: string, advice: string): Finding {
  return { subject, found, verdict: "unsafe", advice };
}

export function broken(subject: string, found: string, advice: string): Finding {
  return { subject, found, verdict: "broken", advice };
}

/** For those who connect: throws `ConfigError` for what is broken, and emits a process warning with `code` for what is unsafe. */
export function heed(findings: readonly Finding[], code: string): void {
  for (const { verdict, found, advice } of findings) {
    if (verdict === "broken") throw new ConfigError(`${found}: ${advice}`);
    if (verdict === "unsafe") process.emitWarning(`${found}: ${advice}`, { code });
  }
}
