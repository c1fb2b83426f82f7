/** The line with which a test file tells the runner what it has left out. */
const PREFIX = "only in npm run test:all: ";
const SEPARATOR = "; ";

export function formatOmissions(names: readonly string[]): string {
  return PREFIX + names.map((name) => name.replaceAll(SEPARATOR, ", ")).join(SEPARATOR);
}

export function parseOmissions(output: string): string[] {
  return output
    .split("\n")
    .filter((line) => line.startsWith(PREFIX))
    .flatMap((line) => line.slice(PREFIX.length).split(SEPARATOR));
}
