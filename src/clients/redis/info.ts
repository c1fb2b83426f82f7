/** The reply to INFO: `name:value` lines. */
export type ServerInfo = ReadonlyMap<string, string>;

export function parseInfo(text: string): ServerInfo {
  return new Map(
    text
      .split(/\r?\n/)
      .filter((line) => line.includes(":"))
      .map((line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1)]),
  );
}

/** Whether the server refuses writes that need memory. */
export function isMemoryFull(info: ServerInfo): boolean {
  const limit = Number(info.get("maxmemory"));
  const used = Number(info.get("used_memory")) - Number(info.get("mem_not_counted_for_evict") ?? 0);
  return info.get("maxmemory_policy") === "noeviction" && limit > 0 && used > limit;
}

export const FULL_MEMORY_ADVICE = "free memory or raise maxmemory";
