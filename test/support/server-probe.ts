/** Writes to servers without Holdfast, as evidence for a retry. It uses the writers of the fault suite. */
import type { ProbeTarget } from "../faults/suite/probe/target.ts";
import { type Writer, WRITERS } from "../faults/suite/probe/writers.ts";
import { ZOOKEEPER_ADMIN_AUTH } from "../../servers/zookeeper.ts";

type Server = { readonly adminUrl: string } | { readonly address: string };

export class ServerProbe {
  readonly #kind: ProbeTarget["kind"];
  readonly #writers = new Map<string, Writer>();
  #writing: Promise<unknown> | undefined;

  constructor(kind: ProbeTarget["kind"]) {
    this.#kind = kind;
  }

  /** Concurrent callers share one write, so that they do not measure a queue of their own. */
  write(servers: readonly Server[]): Promise<unknown> {
    return (this.#writing ??= this.#writeAll(servers).finally(() => (this.#writing = undefined)));
  }

  /** Call it while the servers still run. */
  async close(): Promise<void> {
    await Promise.allSettled([this.#writing]);
    await Promise.all([...this.#writers.keys()].map((url) => this.#disconnect(url)));
  }

  async #writeAll(servers: readonly Server[]): Promise<void> {
    for (const url of servers.map(adminUrlOf)) {
      try {
        const writer = this.#writers.get(url) ?? (await WRITERS[this.#kind](new URL(url)));
        this.#writers.set(url, writer);
        await writer.write();
      } catch (error) {
        await this.#disconnect(url);
        throw error;
      }
    }
  }

  async #disconnect(url: string): Promise<void> {
    const writer = this.#writers.get(url);
    this.#writers.delete(url);
    await Promise.allSettled([writer?.close()]);
  }
}

function adminUrlOf(server: Server): string {
  return "adminUrl" in server ? server.adminUrl : `zookeeper://${ZOOKEEPER_ADMIN_AUTH[0].secret}@${server.address}`;
}
