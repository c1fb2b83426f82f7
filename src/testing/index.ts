/** `holdfast/testing`: clocks for application tests. The build adds the exports of engine-kit/deprecated.ts. */
export { ManualClock, type ManualClockOptions } from "./manual-clock.ts";
export { AdjustableClock, PausableClock } from "./pausable-clock.ts";
