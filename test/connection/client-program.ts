/** Contends for a lock with every global scheduler disabled, as `jest.useFakeTimers()` leaves them, and never calls `close()`. */
import { connect } from "../../src/index.ts";

const managers = [await connect(process.argv[2]), await connect(process.argv[2])];
const real = { setTimeout, setInterval, setImmediate, queueMicrotask };
const nextTick = process.nextTick.bind(process);
// Jest fakes these for the code under test, while Node's own modules keep the real ones.
const isLibrary = () => new Error().stack.split("\n")[3].includes("/src/");
const fake =
  (original) =>
  (...args) =>
    isLibrary() ? { unref() {} } : original(...args);
for (const [name, original] of Object.entries(real)) globalThis[name] = fake(original);
process.nextTick = fake(nextTick);

const tokens = await Promise.all(
  [...managers, ...managers, ...managers].map((locks) =>
    locks.request("timers", (lock) => lock.renew().then(() => lock.token)),
  ),
);
console.log(new Set(tokens).size);
