/**
 * The part of the wait-for graph that no store sees. A reentrant request that waits for its turn depends on the branch
 * that is running, and so on every request that this branch is waiting for.
 */
import type { DeadlockMember } from "../../../runtime/errors.ts";
import { serializable } from "../../../runtime/json.ts";
import { labelled } from "../codec.ts";
import type { LockScope } from "../holds/nesting.ts";
import type { ResolvedRequest } from "../options.ts";

export interface ScopedWait {
  readonly resolved: ResolvedRequest;
  /** The innermost callback around the request. */
  readonly scope?: LockScope | undefined;
  /** Present if it waits for its turn in this scope, and not in the store. */
  readonly turn?: LockScope | undefined;
}

/**
 * The paths from `start` to the requests in the store that it depends on. A path that ends with `start` is a deadlock.
 */
export function* pathsFrom<Wait extends ScopedWait>(start: Wait, waits: ReadonlySet<Wait>): Generator<Wait[]> {
  const paths = new Map([[start.turn, [start]]]);
  for (const [turn, path] of paths) {
    for (const wait of waits) {
      if (turn === undefined || !isInBranch(wait.scope, turn)) continue;
      if (wait.turn === undefined || wait === start) yield [...path, wait];
      else if (!paths.has(wait.turn)) paths.set(wait.turn, [...path, wait]);
    }
  }
}

function isInBranch(innermost: LockScope | undefined, turn: LockScope): boolean {
  let isInside = false;
  for (let scope = innermost; scope !== undefined; scope = scope.awaitedBy) {
    if (scope === turn) return isInside;
    isInside ||= scope.reentrant && scope.hold.name === turn.hold.name;
  }
  return false;
}

/** One member for each wait of `path` after the first. It holds the turn that the wait before it needs. */
export function membersOf(path: readonly ScopedWait[]): DeadlockMember[] {
  return path.slice(1).map(({ resolved }, index) => {
    const { name, token } = (path[index] as { readonly turn: LockScope }).turn.hold;
    const { label, host, pid } = labelled(resolved.client);
    return serializable({ label, host, pid, holds: name, token, waitsFor: resolved.name });
  });
}
