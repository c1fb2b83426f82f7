/** The outage property with about a thousand programs. */
import { outageCases } from "./outage-cases.ts";

outageCases(50);
