/** A simulated year in zones whose clocks change by an hour in the early morning. */
import { testYear } from "./cron-year.ts";

testYear("Europe/Berlin");
testYear("America/New_York");
