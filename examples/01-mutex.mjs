// Mutual exclusion: two workers want the same invoice.
import { connect } from "holdfast";

const locks = await connect(process.argv[2] ?? "sqlite:./locks.db");

const worker = async (name) => {
  await locks.request("invoice:42", async (lock) => {
    console.log(`${name} begins`);
    await new Promise((resolve) => setTimeout(resolve, 50));
    lock.assertHeld(); // before each write
    console.log(`${name} ends`);
  });
};

await Promise.all([worker("first"), worker("second")]);
await locks.close();

// Prints:
// first begins
// first ends
// second begins
// second ends
