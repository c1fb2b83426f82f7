/** A private PgBouncer in transaction mode in front of a PostgreSQL server: each transaction may run in another session. */
import { chmod, chown, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Client } from "pg";
import { POSTGRES_PASSWORD, POSTGRES_USER } from "./postgres.ts";
import { requireProgram } from "./programs.ts";
import { freePort, startProcess, temporaryDirectory } from "./server-process.ts";

/** "nobody": PgBouncer refuses to run as root. */
const NOBODY = 65_534;

export interface PgbouncerServer {
  /** The URL of the upstream server, with PgBouncer's port. */
  readonly url: string;
  stop(): Promise<void>;
}

export async function startPgbouncer(
  server: { readonly port: number },
  poolSize = 10,
  mode = "transaction",
  loginRetrySeconds = 0,
): Promise<PgbouncerServer> {
  const program = await requireProgram("pgbouncer", { what: "PgBouncer", debian: ["pgbouncer"], brew: "pgbouncer" });
  const directory = await temporaryDirectory("pgbouncer");
  const port = await freePort();
  const url = `postgres://${POSTGRES_USER}:${POSTGRES_PASSWORD}@127.0.0.1:${port}/postgres`;
  const settings = [
    "[databases]",
    `app_locks = host=127.0.0.1 port=${server.port} dbname=postgres pool_size=10`,
    `* = host=127.0.0.1 port=${server.port}`,
    "[pgbouncer]",
    "listen_addr = 127.0.0.1",
    `listen_port = ${port}`,
    "unix_socket_dir =",
    "auth_type = scram-sha-256",
    "auth_file = users.txt",
    `pool_mode = ${mode}`,
    `default_pool_size = ${poolSize}`,
    // By default, PgBouncer rejects clients for 15 s after the server has restarted.
    `server_login_retry = ${loginRetrySeconds}`,
    "max_client_conn = 500",
    "ignore_startup_parameters = extra_float_digits",
  ];
  const file = join(directory.path, "pgbouncer.ini");
  await writeFile(file, settings.join("\n") + "\n");
  await writeFile(join(directory.path, "users.txt"), `"${POSTGRES_USER}" "${POSTGRES_PASSWORD}"\n`);
  const isRoot = process.getuid?.() === 0;
  if (isRoot) {
    await chown(directory.path, NOBODY, NOBODY);
    await chmod(file, 0o644);
  }
  const asNobody = ["setpriv", `--reuid=${NOBODY}`, `--regid=${NOBODY}`, "--clear-groups", "--"];
  const [command, ...args] = [...(isRoot ? asNobody : []), program, file];
  const started = await startProcess({
    name: "pgbouncer",
    command,
    args,
    cwd: directory.path,
    ready: async () => {
      const probe = new Client({ connectionString: url });
      probe.on("error", () => {});
      await probe.connect();
      await probe.end();
      return true;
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
