/** `holdfast/redlock/v4`: a drop-in replacement for `redlock` 4. See docs/migrate/redlock.md. */
export { LockError } from "./errors.ts";
export type { Callback } from "./lock-promise.ts";
export { Lock, Redlock, Redlock as default } from "./redlock4.ts";
export type { Options } from "./redlock4.ts";
export type { Client as CompatibleRedisClient } from "./input.ts";
