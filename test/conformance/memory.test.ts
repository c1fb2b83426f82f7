import { registerConformance } from "../../engine-kit/node-test.ts";
import { SERIAL_LOSS_CASES } from "./serial-loss-cases.ts";
import { subjects } from "./subjects/memory.ts";

for (const subject of subjects) registerConformance(subject, { except: SERIAL_LOSS_CASES });
