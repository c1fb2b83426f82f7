// Ten jobs, with at most three running across all processes.
import { connect } from "holdfast";

const locks = await connect(process.argv[2] ?? "sqlite:./locks.db");
const encoders = locks.semaphore("encoders", { permits: 3 });
let inside = 0;
let most = 0;

const jobs = Array.from({ length: 10 }, async () => {
  await encoders.request(async () => {
    inside++;
    most = Math.max(most, inside);
    await new Promise((resolve) => setTimeout(resolve, 20));
    inside--;
  });
});
await Promise.all(jobs);
console.log("most at once:", most);
await locks.close();

// Prints:
// most at once: 3
