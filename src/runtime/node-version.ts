/** npm only warns of a Node that is too old; without this, a missing module or function would say it less clearly. */
export function nodeProblem(): string | undefined {
  const { bun, node } = process.versions;
  const [major = 0, minor = 0] = node.split(".").map(Number);
  if (bun !== undefined || major > 22 || (major === 22 && minor >= 13)) return undefined;
  return `needs Node 22.13 or later, this is ${node} (${process.execPath})`;
}
