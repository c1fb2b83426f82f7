/** Closes its manager while a callback is running that never ends. Nothing must keep the process alive then. */
import { connect } from "../../src/index.ts";
import { threaded } from "../../src/thread/index.ts";

const [url, thread] = process.argv.slice(2);
const locks = await connect(thread === undefined ? url : threaded(url, { maxBlockedMs: 10_000 }), { ttlMs: 30_000 });
await locks.acquire("other");
const started = Promise.withResolvers<void>();
void locks.request("forever", () => (started.resolve(), new Promise(() => {})));
await started.promise;
locks.acquire("taken").catch(() => {});
await locks.close({ finishMs: 0 });
