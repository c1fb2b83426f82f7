/** The documented limits of mutual exclusion. Nothing else excuses two holders, and a run counts each excuse by this name. */
export const LIMITS = {
  clockJump: "a jump of the server's clock",
  formerPrimary: "a former primary that keeps serving",
  unsubscribedHolder: "a holder without a subscription at a flush",
  deletedData: "lock data that was deleted or overwritten",
  longLease: "a lost lease longer than recoveryMs and the contender's ttlMs",
  loadDuringPause: "a load of singleFlight during a pause",
} as const;

export type Limit = (typeof LIMITS)[keyof typeof LIMITS];
