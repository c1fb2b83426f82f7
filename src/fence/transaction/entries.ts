/** The rows of the fence that a transaction enters, including those under which 0.4.0 knows a renamed lock. */
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import { legacyCheckOf, type SqlFence } from "../sql.ts";
import type { FenceRow } from "../sql/row.ts";
import type { SqlQuery } from "../sql/statements.ts";

export interface Entry {
  readonly lock: HeldLock;
  readonly resource: string;
  /** The caller's name for the lock, if a wrapper has renamed it. */
  readonly legacyKey: string | undefined;
}

/** Runs the steps before the callback with `enter`, and the callback with `work`. */
interface Steps {
  readonly enter: () => Promise<void>;
  readonly work: () => Promise<unknown>;
}

/**
 * A prefix keeps the order of a set, so the position tells which name became which. The lock of a mock may have no
 * name.
 */
export function entryOf(lock: HeldLock, names: readonly string[], index: number, resource: string | undefined): Entry {
  const name = (lock as Partial<HeldLock>).name ?? names[index] ?? "";
  const isRenamed = resource === undefined && !names.includes(name);
  return { lock, resource: resource ?? name, legacyKey: isRenamed ? names[index] : undefined };
}

export function hasLegacyKeys(fence: SqlFence, entries: readonly Entry[]): boolean {
  return Boolean(legacyCheckOf(fence)) && entries.some(({ legacyKey }) => legacyKey !== undefined);
}

export async function passLegacyKeys(fence: SqlFence, entries: readonly Entry[], query: SqlQuery): Promise<void> {
  const check = legacyCheckOf(fence);
  for (const { lock, legacyKey } of entries) {
    // Tokens of different locks can be equal, so another tenant's mark could hide that of a successor.
    if (check && legacyKey !== undefined && !(await check(query, legacyKey, lock))) await lock.renew();
  }
}

/** Runs `steps` so that they also exclude a holder that runs 0.4.0, and resolves to the result of `work`. */
export async function withLegacyKeys(
  fence: SqlFence,
  entries: readonly Entry[],
  { query, row }: { readonly query: SqlQuery; readonly row: FenceRow | undefined },
  steps: Steps,
): Promise<unknown> {
  // A wrapper of the fence offers only `enter`, so there the legacy key stays locked until the commit.
  for (const { lock, legacyKey } of legacyCheckOf(fence) === undefined ? entries : [])
    if (legacyKey !== undefined) await fence.enter(query, legacyKey, lock);
  await steps.enter();
  if (!hasLegacyKeys(fence, entries)) return await steps.work();

  const restoreAccess = await row?.saveAccess?.("fence");
  const result = await steps.work();
  // The callback's role and search_path may hide the fence's table, but deferred triggers must run with them.
  const restoreCallbackAccess = restoreAccess && (await row?.saveAccess("callback"));
  await restoreAccess?.();
  await passLegacyKeys(fence, entries, query);
  await restoreCallbackAccess?.();
  return result;
}
