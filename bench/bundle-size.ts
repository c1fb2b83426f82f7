/** Minified bundles of a program that takes one Redis lock. */
import { build } from "esbuild";

const DRIVERS = ["ioredis", "redis", "pg", "postgres", "mysql2"];

export function redisProgram(entryPoint: string): string {
  return `
    import { connect } from "${entryPoint}";
    import { redis } from "holdfast/engines/redis";
    const locks = await connect(redis({ url: process.env.LOCKS_URL }));
    await locks.request("bundle", (lock) => console.log("token", String(lock.token)));
    await locks.close();`;
}

export const SLIM_REDIS_PROGRAM: string = redisProgram("holdfast/slim");

/** Returns one ES module without the drivers. `directory` is where the program's imports are resolved. */
export async function bundle(program: string, directory: string): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: program, resolveDir: directory },
    bundle: true,
    minify: true,
    format: "esm",
    platform: "node",
    external: DRIVERS,
    write: false,
  });
  return outputFiles[0]?.text ?? "";
}
