/** The guarantee of a transaction and its opposite, checked on a trace of play.ts. */
import assert from "node:assert/strict";
import { inspect } from "node:util";

const HARMLESS = ["insert", "assignment", "model", "batch", "pause", "long pause", "all", "savepoint"];
const succeeded = (step) => !("error" in step);

export function assertGuarantee(program, trace, database) {
  const { steps, error, stored } = trace;
  const has = (...actions) => steps.some(({ action }) => actions.includes(action));
  const writes = steps.filter((step) => step.ids !== undefined && succeeded(step));
  const details = `\nThe call ${error ? `rejected with ${inspect(error, { depth: 3 })}` : "resolved"}`;

  assert.ok(trace.isPoolClean, `the pool got back an open transaction: ${trace.poolError}${details}`);
  const late = steps.filter((step) => step.ids !== undefined && step.startedAt > trace.closedAt);
  // Of concurrent operations on a transaction that it has closed, Prisma itself rejects only the first.
  const hasRun = (step) => stored.has(step.ids[0]) || (succeeded(step) && step.startedAt < trace.endedAt);
  assert.ok(!late.some(hasRun), `a late statement ran${details}`);

  if (error === undefined) {
    const required = writes
      .filter((write) => !late.includes(write) && !mayBeRolledBack(write, trace))
      .flatMap(({ ids }) => ids);
    assert.ok(
      required.every((id) => stored.has(id)),
      "the call resolved, but lost a write",
    );
    if (program.form !== "adapter") assertFenced(trace, database);
  } else if (error.mayHaveCommitted === true) {
    const mayHaveCutCommit = steps.some(({ action, startedAt }) => action === "cut" && startedAt > trace.settledAt);
    const isUnknown = trace.wasCommitCut || mayHaveCutCommit;
    assert.ok(isUnknown || has(...database.endings), `the call reported a needless doubt${details}`);
  } else {
    assert.equal(stored.size, 0, `the call rejected, but stored a write${details}`);
  }

  const isUndisturbed = (...others) =>
    !trace.wasCommitCut && steps.every(({ action }) => [...HARMLESS, ...others].includes(action));
  // Only on PostgreSQL does a failed statement abort its transaction.
  const survivable = database.dialect === "postgres" ? [] : ["duplicate"];
  if (isUndisturbed(...survivable) && trace.thrown === undefined && areSavepointsOrderly(trace))
    assert.equal(error, undefined, `a sound transaction failed${details}`);
  if (isUndisturbed("deadlock") && database.dialect === "mysql" && areSavepointsOrderly(trace))
    assertDeadlockIsReported(trace, details);
}

function assertFenced({ steps, settledAt }, { dialect }) {
  const done = steps.filter((step) => succeeded(step) && step.endedAt < settledAt);
  assert.ok(!done.some(({ action }) => action === "steal"), "the call resolved after the loss of its lock");
  // A callback may commit if it then begins another transaction, which enters the fence again.
  const commits = dialect === "mysql" ? ["commit", "ddl"] : ["commit"];
  const isSplit = done.some(({ action }) => commits.includes(action));
  assert.ok(
    !isSplit || steps.some(({ action }) => action.includes("begin")),
    "the call resolved outside its transaction",
  );
}

/** Retry code matches on the error that the library gives the statement. */
function assertDeadlockIsReported({ steps, error }, details) {
  const victim = steps.find((step) => step.action === "deadlock" && isDeadlock(step.error));
  if (victim === undefined) return;
  assert.ok(isDeadlock(error), `the call hid a deadlock${details}`);
  assert.deepEqual([error.name, error.code], [victim.error.name, victim.error.code]);
}

function isDeadlock(error) {
  const driverError = error?.original ?? error?.driverError ?? (error?.query === undefined ? error : error.cause);
  return driverError?.errno === 1213 || /Code: `1213`|write conflict or a deadlock/.test(error?.message);
}

/** Libraries use a savepoint for these. */
function savepointsOf({ steps }) {
  return steps.filter(({ action }) => ["savepoint", "batch", "model"].includes(action));
}

/** Whether each savepoint was awaited, and none ran concurrently with another. Libraries refuse some other uses. */
function areSavepointsOrderly(trace) {
  const isConcurrent = trace.steps.some(({ action, how }) => action === "all" || !["await", "catch"].includes(how));
  const count = trace.steps.filter(({ action }) => ["savepoint", "batch"].includes(action)).length;
  return count === 0 || !isConcurrent;
}

/** A rollback to a savepoint undoes every write since then, including those of other branches. */
function mayBeRolledBack(write, trace) {
  const savepoints = savepointsOf(trace);
  // Concurrent savepoints can have the same name.
  function earliestStart(savepoint) {
    const earlier = savepoints.find(
      (each) => each.startedAt < savepoint.startedAt && each.endedAt > savepoint.startedAt,
    );
    return earlier === undefined ? savepoint.startedAt : earliestStart(earlier);
  }
  // Sequelize rolls back to its savepoint at the number of a deadlock, even if the work catches the error.
  const hasConflict = trace.steps.some(({ action, startedAt }) => action === "conflict" && startedAt < trace.closedAt);
  // A savepoint whose work outlasts the callback must not roll anything back.
  const failedInTime = ({ workEndedAt }) => hasConflict || !(workEndedAt > trace.closedAt);
  return savepoints
    .filter((savepoint) => !succeeded(savepoint) && failedInTime(savepoint))
    .some((savepoint) => write.endedAt > earliestStart(savepoint) && write.startedAt < savepoint.endedAt);
}
