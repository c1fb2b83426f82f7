/** Loaded by the lock thread of a client: the engine that `?spec=` describes. */
import { engineFor, type EngineSpec } from "./deployment.ts";
import { countSocketWrites } from "./socket-writes.ts";

countSocketWrites();
const spec = new URL(import.meta.url).searchParams.get("spec") ?? "";
export default engineFor(JSON.parse(spec) as EngineSpec);
