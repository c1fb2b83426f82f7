import { registerConformance } from "../../engine-kit/node-test.ts";
import { omitInessential } from "./gate-cases.ts";
import { subjects } from "./subjects/kubernetes.ts";

for (const subject of subjects) registerConformance(subject, { concurrency: 4, except: omitInessential() });
