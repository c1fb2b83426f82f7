import { registerConformance } from "../../engine-kit/node-test.ts";
import { covered } from "./extent.ts";
import { omitLowRisk } from "./gate-cases.ts";
import { ENSEMBLE, subjects } from "./subjects/zookeeper.ts";

// The ensemble has a file of its own.
for (const subject of covered(subjects.filter((each) => each !== ENSEMBLE)))
  registerConformance(subject, { concurrency: 6, except: omitLowRisk(), timeoutMs: 180_000 });
