import { registerConformance } from "../../engine-kit/node-test.ts";
import { omitInessential } from "./gate-cases.ts";
import { STANDALONE } from "./subjects/mongodb.ts";

registerConformance(STANDALONE, { concurrency: 3, except: omitInessential() });
