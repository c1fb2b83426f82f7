// Readers work concurrently, a writer alone. Neither starves: a reader that comes after a waiting writer waits behind it.
import { connect } from "holdfast";

const locks = await connect(process.argv[2] ?? "sqlite:./locks.db");
const { read, write } = locks.readWriteLock("catalogue");
let price = 10;

const first = await read.acquire();
const second = await read.acquire(); // shared with the first
console.log("two read", price);

const writing = write.request(async () => {
  price = 12;
  console.log("one writes", price);
});
await first.release();
await second.release(); // the last reader lets the writer in
await writing;

await read.request(async () => console.log("and reads", price));
await locks.close();

// Prints:
// two read 10
// one writes 12
// and reads 12
