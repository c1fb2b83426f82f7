import { ConfigError } from "./errors.ts";

/** npm only warns about an unsupported Node version, which would otherwise surface as a missing module or function. */
export function nodeProblem(): string | undefined {
  const { bun, node } = process.versions;
  const [major = 0, minor = 0] = node.split(".").map(Number);
  if (bun !== undefined || major > 22 || (major === 22 && minor >= 13)) return undefined;
  return `requires Node 22.13 or later; found ${node} (${process.execPath})`;
}

export function checkNodeVersion(): void {
  const problem = nodeProblem();
  if (problem !== undefined) throw new ConfigError(`Holdfast ${problem}`);
}
