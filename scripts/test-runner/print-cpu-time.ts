/** Preloaded into a test process, which then prints its CPU time when it exits. cpu-times.ts parses the line. */
const { existsSync, readFileSync } = process.getBuiltinModule("node:fs");
const { isMainThread } = process.getBuiltinModule("node:worker_threads");

const STAT = "/proc/self/stat";
/** The positions of `cutime` and `cstime`, counted from the field after the program's name. */
const CHILD_FIELDS = [13, 14];
const TICKS_PER_SECOND = 100;

/** The time of the servers and other child processes that have exited. Only Linux reports it. */
function childSeconds(): number {
  if (!existsSync(STAT)) return 0;
  const fields = readFileSync(STAT, "utf8")
    .replace(/^.*\) /s, "")
    .split(" ");
  return CHILD_FIELDS.reduce((ticks, position) => ticks + Number(fields[position]), 0) / TICKS_PER_SECOND;
}

if (isMainThread) {
  // A fork would inherit the flag, and print into output that a test reads.
  process.execArgv = process.execArgv.filter((flag) => !flag.endsWith(import.meta.filename));
  process.on("exit", () => {
    const { user, system } = process.cpuUsage();
    process.stdout.write(`CPU time of this file: ${((user + system) / 1e6 + childSeconds()).toFixed(1)} s\n`);
  });
}
