/** Runs examples/service as a user does: copied out of the installed package, in processes of its own. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, symlinkSync } from "node:fs";
import { Agent, request } from "node:http";
import { join } from "node:path";
import { eventually } from "../../engine-kit/expect.ts";
import { killAtExit, temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { freePort } from "../../servers/free-port.ts";
import { installHoldfast } from "../consumers/packed.ts";

const START_TIMEOUT_MS = 60_000;
/** SQLite blocks the event loop while it commits, and a busy disk would hide how long Holdfast takes. */
const SHARED_MEMORY = "/dev/shm";

/** A status code; "refused" if the replica did not accept the request; "reset" if it did, but never responded. */
export type Status = number | "refused" | "reset";

let modules: Promise<string> | undefined;

async function installModules(): Promise<string> {
  const { path } = await temporaryDirectory("service-modules");
  await installHoldfast(path, ["fastify", "pg", "mysql2", "@types/node"]);
  return join(path, "node_modules");
}

/** Returns the directory of a new copy, which has its own data. */
export async function copyService(): Promise<string> {
  const installed = await (modules ??= installModules());
  const { path } = await temporaryDirectory("service", existsSync(SHARED_MEMORY) ? SHARED_MEMORY : undefined);
  cpSync(join(installed, "holdfast/examples/service"), path, { recursive: true });
  symlinkSync(installed, join(path, "node_modules"), "junction");
  return path;
}

export class Replica {
  /** Everything that the process has printed. */
  output = "";
  readonly process;
  /** The exit code, or the signal that ended the process. */
  readonly exited: Promise<number | string>;
  readonly #port: number;
  /** Like a load balancer, it keeps idle connections open. */
  readonly #agent = new Agent({ keepAlive: true });

  /** Runs the command of `npm start`, and resolves when the replica is ready. */
  static async start(cwd: string, env: NodeJS.ProcessEnv = {}): Promise<Replica> {
    const replica = new Replica(cwd, env, await freePort());
    await eventually(START_TIMEOUT_MS, "the replica is ready", async () => {
      if (replica.process.exitCode !== null) throw new Error(`the replica did not start: ${replica.output}`);
      return (await replica.send("GET", "/ready")) === 200;
    });
    return replica;
  }

  private constructor(cwd: string, env: NodeJS.ProcessEnv, port: number) {
    this.#port = port;
    this.process = spawn(process.execPath, ["--env-file=development.env", "server.ts"], {
      cwd,
      env: { ...process.env, HOLDFAST_URL: undefined, HOST: "127.0.0.1", PORT: String(port), ...env },
    });
    killAtExit(this.process);
    for (const stream of [this.process.stdout, this.process.stderr]) stream.on("data", (text) => (this.output += text));
    this.exited = once(this.process, "close").then(([code, signal]) => code ?? signal);
  }

  pay(order: number, onAccepted?: () => void): Promise<Status> {
    return this.send("POST", `/orders/${order}/pay`, onAccepted);
  }

  /** Node sends `100 Continue` as it passes a request to the application, which shows that it was accepted. */
  send(method: string, path: string, onAccepted?: () => void): Promise<Status> {
    const headers = { expect: "100-continue", "content-length": 0 };
    return new Promise((resolve) => {
      let failure: Status = "refused";
      request({ host: "127.0.0.1", port: this.#port, agent: this.#agent, method, path, headers })
        .on("continue", () => {
          failure = "reset";
          onAccepted?.();
        })
        .on("response", (response) => resolve(response.resume().statusCode ?? "reset"))
        .on("error", () => resolve(failure))
        .end();
    });
  }

  stop(signal: NodeJS.Signals): Promise<number | string> {
    this.process.kill(signal);
    return this.exited;
  }
}
