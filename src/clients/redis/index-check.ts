/** The permissions that the engine and the fence need to clean up keys that have no expiry. */
import { readFileSync } from "node:fs";
import { createScript, type Script } from "./script.ts";

export const INDEX_CHECK: Script = createScript(readFileSync(new URL("./index-check.lua", import.meta.url), "utf8"));

/** The commands of the script that the engine does not need otherwise. */
export const INDEX_PERMISSIONS = "+persist +zadd +zrem +zscore +zrangebyscore";
