/** Minified bundles of a program that takes one Redis lock. */
import { build } from "esbuild";

export function redisProgram(entryPoint: string, factory: string): string {
  return `
    import { connect } from "${entryPoint}";
    import { ${factory} } from "holdfast/engines/redis";
    const locks = await connect(${factory}({ url: process.env.LOCKS_URL }));
    await locks.request("bundle", (lock) => console.log("token", String(lock.token)));
    await locks.close();`;
}

export const SLIM_REDIS_PROGRAM: string = redisProgram("holdfast/slim", "builtinRedis");

/** Returns one ES module without the packages in `external`. The program's imports are resolved in `directory`. */
export async function bundle(program: string, directory: string, external: string[] = []): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: program, resolveDir: directory },
    bundle: true,
    minify: true,
    format: "esm",
    platform: "node",
    external,
    write: false,
  });
  return outputFiles[0]?.text ?? "";
}
