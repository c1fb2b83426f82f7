import { registerConformance } from "../../engine-kit/node-test.ts";
import { covered } from "./extent.ts";
import { omitLowRisk } from "./gate-cases.ts";
import { subjects } from "./subjects/zookeeper.ts";

for (const subject of covered(subjects))
  registerConformance(subject, { concurrency: 6, except: omitLowRisk(), timeoutMs: 180_000 });
