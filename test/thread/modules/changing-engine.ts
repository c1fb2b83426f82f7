/**
 * A module for the lock thread: an engine on the file `?path=`. Its first two requests for "refused" meet a read-only store, and
 * inspecting a name shortens the lease of the latest grant to 400 s.
 */
import { sqlite } from "../../../src/engines/sqlite/index.ts";
import { temporaryError } from "../../../src/runtime/temporary-condition.ts";

const engine = sqlite({ path: new URL(import.meta.url).searchParams.get("path") ?? "" });
const request = engine.request.bind(engine);
let refusals = 2;
let shorten;
engine.request = async (spec, signal) => {
  if (spec.name === "refused" && refusals-- > 0) throw temporaryError("read-only", "the store is a replica");
  const grant = await request(spec, signal);
  grant.onShortened = (listener) => {
    shorten = () => {
      const lease = { ...grant.lease(), ttlMs: 400_000 };
      grant.lease = () => lease;
      grant.renew = () => new Promise(() => {});
      listener();
    };
  };
  return grant;
};
engine.inspect = async () => (shorten(), []);
export default engine;
