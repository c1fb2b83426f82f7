/** Generated expressions have the same ticks as in the `cron` and `node-cron` packages. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { createTask, validate } from "node-cron";
import { installPackage } from "../../servers/npm.ts";
import { SEED } from "../seed.ts";
import { compare } from "./dialect-cases.ts";

const COUNT = 3_000;

test("cron, which Nest uses", async (t) => {
  const { CronTime } = createRequire(join(await installPackage("cron", "4.4.2"), "index.js"))("cron");
  const open = (cron) => {
    if (!CronTime.validateCronExpression(cron).valid) return undefined;
    const time = new CronTime(cron, "UTC");
    return (afterMs) => time.getNextDateFrom(new Date(afterMs), "UTC").toMillis();
  };
  t.diagnostic(await compare(SEED, COUNT, open));
});

test("node-cron", async (t) => {
  const open = (cron) => {
    if (!validate(cron)) return undefined;
    const task = createTask(cron, () => {}, { timezone: "UTC" });
    void task.destroy();
    // The public methods search only from the current time.
    return (afterMs) => task.timeMatcher.getNextMatch(new Date(afterMs)).getTime();
  };
  t.diagnostic(await compare(SEED, COUNT, open));
});
