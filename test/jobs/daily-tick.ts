/** A daily schedule whose next tick is at least `delayMs` away, and less than a second more. */
export function dailyTickIn(delayMs: number) {
  const tick = new Date(Math.ceil((Date.now() + delayMs) / 1_000) * 1_000);
  const cron = `${tick.getUTCSeconds()} ${tick.getUTCMinutes()} ${tick.getUTCHours()} * * *`;
  return { options: { cron, timeZone: "UTC" }, tickMs: tick.getTime() };
}
