/** Simultaneous faults of one kind on several servers are shown as one event. */
import type { Fault } from "../play.ts";

export function joinFaults(faults: readonly Fault[]): Fault[] {
  const groups = new Map<string, Fault[]>();
  for (const fault of faults) {
    const alike = JSON.stringify({ ...fault, server: "" });
    groups.set(alike, [...(groups.get(alike) ?? []), fault]);
  }
  return [...groups.values()].flatMap((group) => {
    const servers = group.flatMap((fault) => ("server" in fault ? [fault.server] : [])).sort();
    return group.slice(0, 1).map((fault) => ("server" in fault ? { ...fault, server: listOf(servers) } : fault));
  });
}

/** "node 3", "node 4" -> "node 3, 4". */
function listOf([first = "", ...others]: readonly string[]): string {
  return [first, ...others.map((name) => name.replace(/^node /, ""))].join(", ");
}
