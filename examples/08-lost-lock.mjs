// A lock can end before the work does. The signal tells the worker, and its request rejects.
import { connect, LockLostError } from "holdfast";

const locks = await connect(process.argv[2] ?? "sqlite:./locks.db");

const work = locks.request("export", { maxHoldMs: 100 }, async (lock) => {
  let rows = 0;
  while (!lock.signal.aborted) {
    rows++; // pass the signal to long operations: fetch, a query, a child process
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  console.log(rows > 0 ? "stopped in the middle" : "nothing done");
});
await work.catch((error) => {
  if (!(error instanceof LockLostError)) throw error;
  console.log(error.code, error.reason);
});
await locks.close();

// Prints:
// stopped in the middle
// LOCK_LOST max-hold
