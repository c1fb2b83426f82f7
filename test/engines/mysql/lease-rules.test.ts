/** Expiry, minimum holds and ownership transfers in SQL, on a server whose clock the test advances. */
import { mysqlStore } from "../../../src/engines/mysql/index.ts";
import { testTimedModel } from "../timed-model.ts";
import { database } from "./database.ts";

const started = database({ clock: true });
let offsetMs = 0;

testTimedModel(async () => {
  const server = await started();
  return {
    create: () => mysqlStore({ url: server.url, commandTimeoutMs: 60_000, rememberMs: 600_000 }),
    advance: (ms) => server.setClockOffset((offsetMs += ms)),
  };
});
