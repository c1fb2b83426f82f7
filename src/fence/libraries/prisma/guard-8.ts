/** Prisma 8 accepts statements until its COMMIT. Each member of `tx` sends them through the prototype of `tx`. */
import { callingEach, hasMethods, intercept, type Method } from "../../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";

/** Its `query` sends nothing until the result is read. */
interface LazyRows {
  generator: AsyncIterable<unknown>;
}

interface Plan {
  readonly ast?: { readonly parts?: readonly unknown[] };
}

/** Returns undefined for an object of any other library. */
export function guardPrisma8(tx: object, scope: TransactionScope): Guard | undefined {
  if (!("orm" in tx && "invalidated" in tx) || activitySourceOf(tx) === undefined) return undefined;
  const removers: (() => void)[] = [];
  const isLate = (): boolean => !scope.isOpen && !scope.isCalledByOwner();

  async function* admitRows(plan: unknown, rows: AsyncIterable<unknown>): AsyncIterable<unknown> {
    const iterator = rows[Symbol.asyncIterator]();
    const first = (await scope.admitShared(textOfPlan(plan), () => iterator.next())) as IteratorResult<unknown>;
    if (first.done === true) return;
    try {
      yield first.value;
      yield* rows;
    } finally {
      await iterator.return?.();
    }
  }

  function guardContext(context: object): void {
    removers.push(
      intercept(context, "execute", (proceed, [plan]) => scope.admitShared(textOfPlan(plan), proceed)),
      intercept(context, "query", (proceed, [plan]) => {
        const rows = proceed() as LazyRows;
        return Object.assign(rows, { generator: admitRows(plan, rows.generator) });
      }),
      intercept(context, "transaction", async (proceed, parameters) => {
        if (isLate()) scope.assertOpen();
        const work = parameters[0] as Method;
        parameters[0] = async (nested: object) => {
          guardContext(nested);
          return await work(nested);
        };
        return await scope.nest(proceed);
      }),
      // Each operation of the ORM is an activity, with the same methods as the transaction.
      intercept(activitySourceOf(context) as object, "startActivity", async (proceed) => {
        const activity = (await proceed()) as object;
        guardContext(activity);
        return activity;
      }),
    );
  }

  guardContext(Object.getPrototypeOf(tx) as object);
  return { tx, hasServer: true, remove: callingEach(removers) };
}

function activitySourceOf(tx: object): object | undefined {
  const context = "orm" in tx ? (Object(Object.getPrototypeOf(tx)) as object) : tx;
  const key = Object.getOwnPropertySymbols(context).find((symbol) => symbol.description === "activitySource");
  const source: unknown = key && Reflect.get(context, key);
  return hasMethods(source, ["startActivity"]) ? (source as object) : undefined;
}

/** Only a raw statement has text. */
function textOfPlan(plan: unknown): string | undefined {
  return (plan as Plan | undefined)?.ast?.parts?.filter((part) => typeof part === "string").join(" ? ");
}
