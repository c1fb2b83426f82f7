/** The cases that memory.test.ts leaves out. */
import { CASES } from "../../engine-kit/cases/index.ts";
import { registerConformance } from "../../engine-kit/node-test.ts";
import { SERIAL_LOSS_CASES } from "./serial-loss-cases.ts";
import { subjects } from "./subjects/memory.ts";

const except = CASES.map(({ id }) => id).filter((id) => !SERIAL_LOSS_CASES.includes(id));

for (const subject of subjects) registerConformance(subject, { except });
