import { ENGINES } from "../../support/stores.ts";
import { alertCases } from "./alert-cases.ts";

for (const engine of ENGINES) alertCases(engine);
