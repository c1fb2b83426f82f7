/** Each is a file in `worlds`. */
export const WORLD_NAMES: readonly string[] = ["lease", "record", "redis", "redlock", "zookeeper"];
