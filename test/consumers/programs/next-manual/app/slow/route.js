import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { after } from "next/server";
import { getLocks } from "../../locks.js";

/** Starts background work that lasts until a second after the signal. */
export async function GET() {
  const locks = await getLocks();
  const started = Promise.withResolvers();
  const work = locks.request(`slow:${process.pid}`, async () => {
    started.resolve();
    if (process.env.CLOSE_ON_SIGNAL) await closing(locks);
    else await once(process, "SIGTERM");
    await sleep(1_000);
    console.log("the work has finished");
  });
  if (process.env.CLOSE_ON_SIGNAL) locks.closeOnSignal({ finishMs: 20_000 });
  else after(work);
  await started.promise;
  return new Response("started");
}

/** Polls, because a signal listener would keep `closeOnSignal` from ending the process. */
async function closing(locks) {
  while (await locks.detach(() => locks.query()).catch(() => false)) await sleep(50);
}
