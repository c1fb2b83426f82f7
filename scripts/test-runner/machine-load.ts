/** How busy this machine is. The files that are read here exist only on Linux. */
import { readFileSync } from "node:fs";
import { cpus, getPriority, loadavg } from "node:os";

/** Counters that only increase. */
export interface CpuTimes {
  readonly idleMs: number;
  readonly totalMs: number;
}

export function hostTimes(): CpuTimes {
  const sum = { idleMs: 0, totalMs: 0 };
  for (const { times } of cpus()) {
    // Low-priority work yields to the tests, unless they have a low priority themselves.
    sum.idleMs += times.idle + (getPriority() > 0 ? 0 : times.nice);
    sum.totalMs += times.idle + times.user + times.sys + times.nice + times.irq;
  }
  return sum;
}

/** A container can exhaust its quota (cgroup v2) while the host is idle. Without a quota, returns `hostTimes`. */
export function quotaTimes(cgroup: string = "/sys/fs/cgroup"): CpuTimes {
  const [, quotaUs, periodUs] = /^(\d+) (\d+)/.exec(readOptional(`${cgroup}/cpu.max`)) ?? [];
  const [, usedUs] = /^usage_usec (\d+)/m.exec(readOptional(`${cgroup}/cpu.stat`)) ?? [];
  if (quotaUs === undefined || usedUs === undefined) return hostTimes();
  const totalMs = (performance.now() * Number(quotaUs)) / Number(periodUs);
  return { idleMs: totalMs - Number(usedUs) / 1_000, totalMs };
}

export function describeLoad(): string {
  const pressures = ["cpu", "io"].flatMap((resource) => {
    const [, averages] = /^some (.*) total/.exec(readOptional(`/proc/pressure/${resource}`)) ?? [];
    return averages === undefined ? [] : [`${resource} pressure ${averages}`];
  });
  return [`load average ${loadavg()[0]?.toFixed(1)}`, ...pressures].join(", ");
}

function readOptional(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
