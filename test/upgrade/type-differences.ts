/** The accepted differences between the types of each release and the current ones. */

/** A manager's traits include those of both releases. */
const MANAGER_TRAITS = [/(interface LockManager [^]*?traits: Traits)/, '$1 & { readonly bells: "push" | "recheck" }'];

/** Edits to a release's declarations. Unlike an entry in `KNOWN_DIFFERENCES`, an edit leaves the rest of the type checked. */
export const AMENDMENTS = {
  a60aa81: [
    // Programs get this method by extending or constructing the class.
    ["class HoldfastError extends Error {", "$& toJSON(): object;"],
    // Breaks an exhaustive switch over verdicts.
    [/verdict: |type Verdict = /, '$&"unknown" | '],
    // Breaks a hand-written implementation of the interface, such as a mock.
    [/interface LockManager .*\{/, "$& oncePer: any; jobStatus: any; clearJob: any; detach: any;"],
    MANAGER_TRAITS,
  ],
  // a60aa81 made these changes, apart from the four methods above.
  c7df3b7: [
    ["type LossReason = ", '$&"closing" | "handed-over" | "deleted" | "forgotten" | '],
    ["type ZooKeeperErrorCode = ", '$&"SESSION_FULL" | '],
    [' | "LOCK_STOLEN"', ""],
    ["readonly bells:", "handOver: any; wakeups: any; readonly bells?:"],
    [/interface Engine \{/, "$& withdraw: any;"],
    [/interface HeldLock .*\{/, "$& handOver: any;"],
    [/(semaphore\(.*\): \w+)/, "$1 & { permits: any }"],
    [/interface Leader .*\{/, "$& label: any;"],
    [/interface LockInfo .*\{/, "$& label: any; limit: any; isReleased: any;"],
    [
      /interface LockManager .*\{/,
      "$& takeOver: any; closeOnSignal: any; oncePer: any; jobStatus: any; clearJob: any; detach: any;",
    ],
    ["type NeededTrait = ", '$&"handOver" | '],
    MANAGER_TRAITS,
  ],
};

/** Options that accept more than before: a `URL` object, or further Redis clients. */
const WIDER_OPTIONS = [
  "MysqlOptions.url",
  "RedisOptions.url",
  "RedlockOptions.urls",
  "AnyRedisClient",
  "RedisOptions.client",
  "RedlockOptions.clients",
].map((name) => `read ${name}`);

/** Checks that are expected to fail. See `typeBreaks` for their names. */
export const KNOWN_DIFFERENCES = {
  a60aa81: [
    ...WIDER_OPTIONS,
    "read PostgresOptions.url",
    "read HoldfastModuleOptions.engine",
    "read HoldfastModuleAsyncOptions.useFactory",
    // These classes now have the members of the redlock package.
    "use redlock.ExecutionError",
    "read redlock.ExecutionError.attempts",
    "use redlock.Lock",
    "call redlock.Redlock.release",
    "call redlock.Redlock.unlock",
    "call redlock.Redlock.extend",
  ],
  c7df3b7: [
    ...WIDER_OPTIONS,
    // a60aa81 made it synchronous.
    "use schemaSql",
    // a60aa81 renamed `owner` to `requestId` in the store contract.
    "use redisStore",
    "use FaultyStore",
    "read FaultyStore.request",
    "call FaultyStore.request",
    "read FaultyStore.renew",
    "call FaultyStore.renew",
    // a60aa81 extended the conformance kit and renamed the hook `dropBells`.
    "supply Case",
    "read Case.promise",
    "read Case.needs",
    "read Covered",
    "supply Needs",
    "read Needs.hooks",
    "use OPTIONS",
    "use SURFACE",
    "use conformanceCases",
  ],
};
