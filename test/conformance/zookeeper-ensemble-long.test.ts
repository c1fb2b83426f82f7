import { registerConformance } from "../../engine-kit/node-test.ts";
import { ENSEMBLE } from "./subjects/zookeeper.ts";

registerConformance(ENSEMBLE, { concurrency: 6, timeoutMs: 180_000 });
