import { registerConformance } from "../../engine-kit/node-test.ts";
import { omitLowRisk } from "./gate-cases.ts";
import { subjects } from "./subjects/sqlite.ts";

for (const subject of subjects) registerConformance(subject, { except: omitLowRisk() });
