/** Gives a peer process a wrong wall clock, before any of its modules can keep a reference to the real one. */

/** Returns the flag for Node. */
export function shiftedClockFlag(offsetMs: number): string {
  const program = `
    const realNow = Date.now;
    Date.now = () => realNow() + ${offsetMs};
    globalThis.Date = new Proxy(Date, {
      construct: (target, args, subclass) => Reflect.construct(target, args.length ? args : [Date.now()], subclass),
    });
    Object.defineProperty(performance, "timeOrigin", { value: performance.timeOrigin + ${offsetMs} });`;
  return `--import=data:text/javascript,${encodeURIComponent(program)}`;
}
