import { registerConformance } from "../../engine-kit/node-test.ts";
import { omitStoreIndependent } from "./gate-cases.ts";
import { recordSubject } from "./subjects/record.ts";

registerConformance(recordSubject("addressed", 1), { except: omitStoreIndependent() });
