// Report who held which lock, and for how long, to your own metrics or logs. For OpenTelemetry, see the guide.
import { subscribe } from "node:diagnostics_channel";
import { connect } from "holdfast";

const since = new WeakMap(); // one lock has the same object in all its events
subscribe("holdfast:held", (/** @type {any} */ hold) => {
  since.set(hold, performance.now());
  console.log("held", hold.name);
});
subscribe("holdfast:released", (/** @type {any} */ hold) => {
  console.log("released", hold.name, performance.now() - since.get(hold) >= 50 ? "after 50 ms or more" : "at once");
});
subscribe("holdfast:lost", (/** @type {any} */ hold) => console.warn("lost", hold.name, hold.loss.reason));

const locks = await connect(process.argv[2] ?? "sqlite:./locks.db");
await locks.request("invoice:42", () => new Promise((resolve) => setTimeout(resolve, 60)));
await locks.close();

// Prints:
// held invoice:42
// released invoice:42 after 50 ms or more
