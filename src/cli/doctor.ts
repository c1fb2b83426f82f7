/** `holdfast doctor`: checks whether the store is configured safely, and prints advice. */
import { diagnose, type Finding } from "../index.ts";
import { VERSION } from "../runtime/version.ts";
import type { Arguments } from "./arguments.ts";
import { EXIT } from "./exit-codes.ts";
import { outputStyleOf, print, printJson } from "./output.ts";
import { withoutSecrets } from "./secrets.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, engineOf } from "./store.ts";

const MARKS = { good: "ok    ", unknown: "unknown", unsafe: "UNSAFE", broken: "BROKEN" } as const;
const COLORS = { good: "\x1b[32m", unknown: "\x1b[36m", unsafe: "\x1b[33m", broken: "\x1b[31m" } as const;
const PLAIN = "\x1b[0m";

export async function doctor(given: Arguments): Promise<number> {
  const store = chooseStore(given, process.env);
  const findings = (await diagnose(await engineOf(store))).map(withoutPasswords);
  const heading = `${printable(store.shown)} (holdfast ${VERSION})`;
  if (given.has("json")) await printJson(findings);
  else await print(`${heading}\n${findings.map(linesOf).join("")}${summaryOf(findings)}\n`);
  if (findings.some(({ verdict }) => verdict === "broken")) return EXIT.unreachable;
  return findings.some(({ verdict }) => verdict === "unsafe") ? EXIT.failure : EXIT.ok;
}

/** The strings may come from a driver. */
function withoutPasswords({ subject, found, verdict, advice }: Finding): Finding {
  return { subject, found: withoutSecrets(found), verdict, advice: withoutSecrets(advice) };
}

function linesOf({ subject, found, verdict, advice }: Finding): string {
  const mark = outputStyleOf(process.env).color ? COLORS[verdict] + MARKS[verdict] + PLAIN : MARKS[verdict];
  const todo = advice === "" ? "" : `${" ".repeat(21)}-> ${printable(advice)}\n`;
  return `${mark} ${subject.padEnd(19 - MARKS[verdict].length)} ${printable(found)}\n${todo}`;
}

function summaryOf(findings: readonly Finding[]): string {
  const count = (wanted: Finding["verdict"]): number => findings.filter(({ verdict }) => verdict === wanted).length;
  if (count("broken") > 0) return "Locks do not work here.";
  if (count("unsafe") > 0) return "Locks work here, but they are not safe.";
  return count("unknown") > 0 ? "Locks work here, but some settings could not be checked." : "Locks are safe here.";
}
