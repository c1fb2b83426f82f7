/** The options of the site's search, which MiniSearch runs in the browser. */

/** What a new reader types to find a page whose title has other words. */
const KEYWORDS: Readonly<Record<string, string>> = {
  overview: "holdfast",
  "docs/installation": "installing, setup",
  "docs/tutorial": "getting started, get started, quick start, quickstart",
  "docs/connecting": "connect, connection",
  "docs/guide/everyday-use": "lock, locks, usage",
  "docs/guide/scheduled-jobs": "job, jobs, cron",
  "docs/guide/fencing": "fence",
  "docs/guide/nest": "nestjs",
  "docs/troubleshooting": "error, errors",
  "docs/upgrading": "upgrade",
};

/** The section that explains each of these options. Other options lead to their row in a table of options. */
const EXPLAINED_OPTIONS: Readonly<Record<string, string>> = {
  "docs/details/outages.html#limiting-the-wait-for-the-store": "storeWaitMs",
  "docs/details/scheduled-jobs.html#warnings": "onWarning",
  "docs/engines/kubernetes.html#kubeconfig-files": "kubeConfig",
  "docs/engines/mysql.html#checking-a-deployment": "replicaCount",
  "docs/engines/mysql.html#configuration": "waitingConnections",
  "docs/engines/redis.html#surviving-a-failover": "minReplicas",
  "docs/guarantees.html#data-loss": "recoveryMs",
  "docs/guide/blocked-event-loop.html#renew-in-a-worker-thread": "maxBlockedMs",
  "docs/guide/crontab.html#fixed-windows-and-run-keys": "runKey",
  "docs/guide/everyday-use.html#try-without-waiting-trylock": "ifAvailable",
  "docs/guide/inspecting.html#deadlock-detection": "onDeadlock",
  "docs/guide/lock-types.html#rate-limiting": "minHoldMs",
  "docs/guide/lock-types.html#semaphore": "permits",
  "docs/guide/lock-types.html#weights": "weight",
  "docs/guide/lost-lock.html#choosing-a-lease": "ttlMs",
  "docs/guide/lost-lock.html#stopping-the-work": "graceMs",
  "docs/guide/scheduled-jobs.html#deploys": "catchUpMs",
  "docs/guide/scheduled-jobs.html#intervals": "every",
  "docs/guide/scheduled-jobs.html#polling-for-triggers": "triggerPollMs",
  "docs/guide/scheduled-jobs.html#retries": "retryFailed",
  "docs/guide/scheduled-jobs.html#scheduled-jobs": "timeZone, onError",
  "docs/guide/service.html#graceful-shutdown": "finishMs, beforeClose, afterClose, hookTimeoutMs",
  "docs/guide/service.html#startup": "lazy",
  "docs/guide/transactions.html#stall-recovery": "stallTimeoutMs",
  "docs/migrate/redlock.html#rollout": "legacyKeys",
  "docs/production.html#accepting-a-risk": "accept",
};

/** In the text of a section, each cell of a table is a line, and an empty line precedes each row. */
const OPTION_TABLE = /^Option\b.*\n(?:Default|Limits)$/m;
const OPTION_CELL = /(?<=\n\n)[a-z]+[A-Z][\w, ]*$/gm;

interface Section {
  readonly id: string;
  readonly title: string;
  /** The headings above the section. The top of a page has none. */
  readonly titles: readonly string[];
  readonly text: string;
  /** The searches that must find this section first. In lower case, and separated by commas. */
  readonly keywords?: string;
  /** The options in its table, in the same form. */
  readonly options?: string;
}

/**
 * Runs only while the index is built. VitePress also sends this function to the browser as text, but never calls it
 * there.
 */
function extractField(section: Section, field: keyof Section): Section[keyof Section] {
  if (field === "keywords") return keywordsOf(section);
  if (field !== "options") return section[field];
  return OPTION_TABLE.test(section.text) ? section.text.match(OPTION_CELL)?.join(", ").toLowerCase() : undefined;
}

function keywordsOf({ id, titles }: Section): string | undefined {
  const ofPage = Object.entries(KEYWORDS).filter(([page]) => titles.length === 0 && id.includes(`/${page}.html`));
  const ofSection = Object.entries(EXPLAINED_OPTIONS).filter(([section]) => id.endsWith(`/${section}`));
  return [...ofPage, ...ofSection].map(([, words]) => words.toLowerCase()).join(", ") || undefined;
}

/** Multiplies a section's score. VitePress sends this function to the browser as text, so it must be self-contained. */
function boostDocument(
  id: string,
  _term: string,
  { title, titles, keywords, options }: Omit<Section, "id" | "text">,
): number {
  // MiniSearch passes only one indexed word, in lower case, which does not tell the code CLOSED from "closed".
  const query = document.querySelector<HTMLInputElement>("#localsearch-input")?.value.trim() ?? "";
  const words = query.split(/\W+/).map((word) => (word.includes("_") ? word.toUpperCase() : word));

  // A section on one code says more than a section that lists several.
  const codes = title.split(", ");
  if (codes.some((code) => /^[A-Z_]+$/.test(code) && words.includes(code))) return 1000 / codes.length ** 2;

  const phrase = query.toLowerCase();
  if (keywords?.split(", ").includes(phrase)) return 1000;
  if (options?.split(", ").includes(phrase)) return 30;

  // A reader who types the start of a page's title wants that page.
  if (titles.length === 0 && title.toLowerCase().startsWith(phrase)) return 10;

  if (/\/guide\/(everyday-use|service|options)\./.test(id)) return 2;
  return /\/docs\/(reference|lab)\/|CHANGELOG/.test(id) ? 0.3 : 1;
}

export const miniSearch = {
  options: {
    fields: ["title", "titles", "text", "keywords"],
    storeFields: ["title", "titles", "keywords", "options"],
    extractField,
  },
  searchOptions: { combineWith: "AND", boostDocument },
};
