/** The oldest supported drivers. */
import { useDriverVersion } from "../../support/driver-version.ts";

// The test servers need the named exports of the installed pg, so they are loaded first.
await Promise.all([import("./database.ts"), import("../../../servers/pgbouncer.ts")]);
await useDriverVersion("pg", "8.11.0");
await useDriverVersion("postgres", "3.4.0");
await import("./driver-cases.ts");
