/** The last release of postgres.js 3, which handles sockets differently from both 3.4.0 and version 4. */
import { useDriverVersion } from "../../support/driver-version.ts";

await useDriverVersion("postgres", "3.4.11");
await import("./driver-cases.ts");
