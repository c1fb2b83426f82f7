import { registerConformance } from "../../engine-kit/node-test.ts";
import { covered } from "./extent.ts";
import { omitLowRisk } from "./gate-cases.ts";
import { SINGLE } from "./subjects/redis.ts";

for (const subject of covered(SINGLE)) registerConformance(subject, { concurrency: 6, except: omitLowRisk() });
