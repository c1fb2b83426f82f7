/** The page's texts. Descriptions of a run derive from its events and the checker, never from the scenario. */
import type { Fault, Scenario } from "../../play.ts";
import { EN } from "./en.ts";
import { ZH } from "./zh.ts";

export interface Story {
  readonly title: string;
  /** How the naive lock works. */
  readonly naive: string;
  /** What happens with the naive lock when it fails. */
  readonly fails: string;
  /** What to change when it did not fail. */
  readonly change: string;
  readonly holdfast: string;
}

export interface Texts {
  /** Keyed by scenario ID. */
  readonly stories: Readonly<Record<string, Story>>;
  /** Keyed by setting name. */
  readonly settings: Readonly<Record<string, string>>;
  /** The row of a single server. */
  readonly servers: Readonly<Record<Scenario["servers"], string>>;
  readonly labels: Readonly<Record<Label, string>>;
  readonly say: Sentences;
}

export type Label =
  | "naiveLock"
  | "counter"
  | "nodes"
  | "problem"
  | "seed"
  | "another"
  | "play"
  | "stop"
  | "back"
  | "next"
  | "moment"
  | "paused"
  | "holds"
  | "believes"
  | "twoHolders"
  | "refused"
  | "crashes"
  | "forEver"
  | "lost"
  | "sound"
  | "defect"
  | "code"
  | "table"
  | "time"
  | "event"
  | "waits"
  | "holdsLock"
  | "believesLock"
  | "message"
  | "drag"
  | "token"
  | "about";

/** One sentence for each kind of event. */
export interface Sentences {
  twoHolders(ms: number): string;
  oneHolder(): string;
  waitsForEver(who: string): string;
  /** How long the lock was free while a client waited for it. */
  idle(ms: number): string;
  /** How often a waiting client polls. */
  asksAgain(perSecond: number): string;
  woken(clients: number): string;
  counted(additions: number, value: number): string;
  asks(who: string): string;
  gets(who: string, token: number | undefined, believer: string | undefined): string;
  leaseEnds(who: string): string;
  wakes(who: string, believes: boolean, lost: boolean): string;
  writes(who: string, value: number, lost: boolean): string;
  refused(who: string, token: number, newest: number): string;
  releases(who: string): string;
  deletes(who: string, whose: string): string;
  /** The server has lost the lock, although its holder has not released it. */
  taken(who: string): string;
  /** Has no final period, because it also appears in pictures. */
  fault(fault: Fault): string;
  sentence(words: string): string;
}

export const LANGUAGES: Readonly<Record<string, Texts>> = { en: EN, zh: ZH };

export function textsIn(language: string): Texts {
  return LANGUAGES[language] ?? EN;
}

export function storyOf({ stories }: Texts, id: string): Story {
  return stories[id] ?? { title: id, naive: "", fails: "", change: "", holdfast: "" };
}

/** Chinese sentences have no space between them. */
export function joinSentences(sentences: readonly string[]): string {
  return sentences.join(" ").replaceAll("。 ", "。");
}
