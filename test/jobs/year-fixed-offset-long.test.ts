/** A simulated year in zones without daylight saving time. */
import { testYear } from "./cron-year.ts";

testYear("UTC");
testYear("Asia/Kolkata");
