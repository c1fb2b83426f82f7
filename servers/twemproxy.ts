/** A private twemproxy that shards over Redis servers. It closes the connection on every command that it cannot route. */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Redis } from "ioredis";
import { requireProgram } from "./programs.ts";
import { freePort, startProcess, temporaryDirectory } from "./server-process.ts";

export interface Twemproxy {
  readonly url: string;
  stop(): Promise<void>;
}

/** The options without which ioredis cannot connect to twemproxy. */
export const IOREDIS_BEHIND_PROXY = { enableReadyCheck: false, disableClientInfo: true, protocol: 2 } as const;

/** The servers must not require a login. */
export async function startTwemproxy(servers: readonly { readonly port: number }[]): Promise<Twemproxy> {
  const program = await requireProgram("nutcracker", { what: "twemproxy", debian: ["nutcracker"], brew: "nutcracker" });
  const directory = await temporaryDirectory("twemproxy");
  const [port, statsPort] = [await freePort(), await freePort()];
  const url = `redis://127.0.0.1:${port}`;
  const settings = [`listen: 127.0.0.1:${port}`, "redis: true", 'hash_tag: "{}"', "hash: murmur", "servers:"];
  const lines = [...settings, ...servers.map((server, n) => `  - 127.0.0.1:${server.port}:1 shard${n}`)];
  const file = join(directory.path, "nutcracker.yml");
  await writeFile(file, `locks:\n${lines.map((line) => `  ${line}\n`).join("")}`);
  const started = await startProcess({
    name: "nutcracker",
    command: program,
    args: ["-c", file, "-a", "127.0.0.1", "-s", String(statsPort)],
    cwd: directory.path,
    ready: async () => {
      const probe = new Redis(url, { ...IOREDIS_BEHIND_PROXY, retryStrategy: null }).on("error", () => {});
      return (await probe.ping().finally(() => probe.disconnect())) === "PONG";
    },
  });
  return {
    url,
    async stop() {
      await started.kill();
      await directory.remove();
    },
  };
}
