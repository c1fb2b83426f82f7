/** The variants of guarded.lua. */
import { readFileSync } from "node:fs";
import { createScript, type Script } from "../../clients/redis/script.ts";

const GUARDED = readFileSync(new URL("./guarded.lua", import.meta.url), "utf8");
const STORE_MARK = readFileSync(new URL("./store-mark.lua", import.meta.url), "utf8");
const STORE_PROTECTED_MARK = readFileSync(new URL("./store-protected-mark.lua", import.meta.url), "utf8");
const OUTDATED_MARK = readFileSync(new URL("./outdated-mark.lua", import.meta.url), "utf8");
const DETECT_POLICY = readFileSync(new URL("./detect-policy.lua", import.meta.url), "utf8");
const READ_POLICY = readFileSync(new URL("./read-policy.lua", import.meta.url), "utf8");
const REFUSE_POLICY = readFileSync(new URL("./refuse-policy.lua", import.meta.url), "utf8");

/** Scripts whose text is kept, with its digest. */
const MAX_SCRIPTS = 100;

class Template {
  readonly #text: string;
  readonly #scripts = new Map<string, Script>();

  constructor(beforeCheck: string, storeMark: string) {
    this.#text = GUARDED.replace(/^-- include: before-check$/m, () => beforeCheck).replace(
      /^-- include: store-mark$/m,
      () => storeMark,
    );
  }

  /** The script that checks the token and then runs `body`. */
  around(body: string): Script {
    const known = this.#scripts.get(body);
    if (known !== undefined) return known;
    const script = createScript(this.#text.replace(/^--@body$/m, () => body));
    if (this.#scripts.size >= MAX_SCRIPTS) this.#scripts.clear();
    this.#scripts.set(body, script);
    return script;
  }
}

export interface Variants {
  readonly usual: Template;
  /** Also refuses a policy that evicts any key. */
  readonly refusing: Template;
}

export const PLAIN: Variants = {
  usual: new Template("", STORE_MARK),
  refusing: new Template(READ_POLICY + REFUSE_POLICY, STORE_MARK),
};
export const DETECTING: Variants = {
  usual: new Template(READ_POLICY + DETECT_POLICY, STORE_MARK),
  refusing: new Template(READ_POLICY + REFUSE_POLICY + DETECT_POLICY, STORE_MARK),
};
/** Takes the index as an additional last key. */
export const PROTECTED: Variants = {
  usual: new Template(OUTDATED_MARK, STORE_PROTECTED_MARK),
  refusing: new Template(READ_POLICY + REFUSE_POLICY + OUTDATED_MARK, STORE_PROTECTED_MARK),
};
