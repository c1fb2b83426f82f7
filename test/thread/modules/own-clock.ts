/** A module for the lock thread: its clock begins with the thread, as in Bun and Deno. */
import { systemClock, type Clock } from "../../../src/runtime/clock.ts";
import { sqlite } from "../../../src/engines/sqlite/index.ts";

const clock: Clock = Object.create(systemClock, { monotonicMs: { value: () => performance.now() } });
const engine = sqlite({ path: "./unused.db", clock });
engine.open = async () => {};
export default engine;
