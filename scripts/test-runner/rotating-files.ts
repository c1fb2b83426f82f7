/** Test files that take turns in the gate. The release check runs them all. Do not add a test of exclusion or of stored data. */

/** Files and directories: reports, the project's own tools, examples, details of connections, and the cost of an operation. */
export const ROTATING_PATHS: readonly string[] = [
  "test/doctor",
  "test/release",
  "test/cli/doctor-strict.test.ts",
  "test/cli/failing-store.test.ts",
  "test/cli/modules.test.ts",
  "test/cli/quiet.test.ts",
  "test/cli/scripts.test.ts",
  "test/clients/connection-flood.test.ts",
  "test/clients/zookeeper/operations.test.ts",
  "test/clients/zookeeper/tls.test.ts",
  "test/connection/tls-files.test.ts",
  "test/consumers/declarations.test.ts",
  "test/docs/programs.test.ts",
  "test/engine-kit/backends.test.ts",
  "test/engines/kubernetes/reconnect-limit.test.ts",
  "test/engines/mysql/tls.test.ts",
  "test/engines/redis/lua-libraries.test.ts",
  "test/engines/redis/promotion.test.ts",
  "test/engines/redlock/retries.test.ts",
  "test/jobs/many-schedules.test.ts",
  "test/scenarios/service.test.ts",
];

/** Each file runs once in this many commits. */
const TURNS = 4;

/** Those of the rotating `files` that do not run in `rotation`. */
export function restingFiles(files: readonly string[], rotation: number): string[] {
  return files.toSorted().filter((_, index) => index % TURNS !== rotation % TURNS);
}
