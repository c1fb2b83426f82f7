/** A replica of the release whose entry point is its first argument. Prints each run, error and warning. */
const [entry, url, cron] = process.argv.slice(2);
const { connect, scheduleJob } = await import(entry);
const locks = await connect(url);
locks.closeOnSignal();
const report = ({ code }) => console.log(code);
const options = { cron, timeZone: "UTC", onError: report, onWarning: report };
const schedule = scheduleJob(locks, "billing", options, (_, tick) => console.log(`ran ${tick.startMs}`));
console.log("started");
await schedule;
