/** A simulated year in zones with an unusual change to daylight saving time. */
import { testYear } from "./cron-year.ts";

testYear("America/Havana"); // changes at midnight
testYear("Australia/Lord_Howe"); // changes by 30 minutes
