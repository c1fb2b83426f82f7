/** Prisma 6 and 7, and Prisma 8 for PostgreSQL. */
import type { Library } from "../../transaction/library.ts";
import { guardPrisma8 } from "./guard-8.ts";
import { guardPrisma } from "./guard.ts";

export const prisma: Library = {
  errors: {
    // Its driver adapters keep the driver's code here.
    codeKey: "originalCode",
    conflict: { code: /^P2034$/, message: /^TransactionWriteConflict$/ },
    // The codes are those of constraints.
    violation: { code: /^P200[234]$/, message: /expired transaction/ },
  },
  guard: (tx, scope) => guardPrisma8(tx, scope) ?? guardPrisma(tx, scope),
};
