/** Closes its client but not its lock manager, and must then exit: `node unclosed-program.ts LIBRARY URL`. */
import { redis } from "../../../src/engines/redis/index.ts";
import { connect } from "../../../src/index.ts";
import { LIBRARIES, REDIS_4 } from "../redis/clients.ts";

const [name, url] = process.argv.slice(2);
const { client, close } = await [...LIBRARIES, REDIS_4].find((library) => library.name === name).single(url);
const locks = await connect(redis({ client }));
const lock = await locks.acquire(`kept by ${process.pid}`);
await close();
await lock.renew();
console.log("renewed");
