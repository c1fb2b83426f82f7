/** Runs the servers and proxies of an engine's first subject until its parent disconnects. Sends the URL. Argument: the engine. */
import { once } from "node:events";
import { subjectsOf } from "../conformance/extent.ts";

const disconnected = once(process, "disconnect");
const [subject] = await subjectsOf(process.argv[2]);
await subject.start?.();
process.send(subject.url());
await disconnected;
await subject.stop?.();
