/** Mutates TypeScript with Stryker's instrumenter. It is installed on first use, because nothing else needs Babel. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { installPackage } from "../../servers/npm.ts";
import type { Edit } from "./mutant.ts";

const PACKAGE = "@stryker-mutator/instrumenter";
const VERSION = "10.1.1";
const SILENT_LOGGER = { debug(): void {}, info(): void {}, warn: console.warn, isDebugEnabled: (): boolean => false };
/** A string with two consecutive lowercase words is a message, whose wording cannot affect a lock. */
const PROSE = /[a-z]{2} [a-z]{2}/;

/** Both numbers start at 0. */
interface Position {
  readonly line: number;
  readonly column: number;
}

interface StrykerMutant {
  readonly mutatorName: string;
  readonly location: { readonly start: Position; readonly end: Position };
  readonly replacement: string;
}

interface Stryker {
  Instrumenter: new (logger: object) => {
    instrument(files: object[], options: object): Promise<{ mutants: StrykerMutant[] }>;
  };
}

export async function typescriptEdits(name: string, source: string): Promise<Edit[]> {
  const require = createRequire(join(await installPackage(PACKAGE, VERSION), "package.json"));
  const { Instrumenter } = require(PACKAGE) as Stryker;
  const { mutants } = await new Instrumenter(SILENT_LOGGER).instrument([{ name, content: source, mutate: true }], {
    plugins: null,
    excludedMutations: [],
    ignorers: [],
  });
  const lineStarts = [...source.matchAll(/^/gm)].map(({ index }) => index);
  const offsetOf = ({ line, column }: Position): number => (lineStarts[line] ?? 0) + column;
  return mutants.flatMap(({ mutatorName, location, replacement }) => {
    const start = offsetOf(location.start);
    const end = offsetOf(location.end);
    if (mutatorName === "StringLiteral" && PROSE.test(source.slice(start, end))) return [];
    // Stryker replaces a node of the syntax tree. In text, the new operator could bind differently.
    return [{ start, end, replacement: mutatorName === "LogicalOperator" ? `(${replacement})` : replacement }];
  });
}
