/**
 * A private MariaDB or MySQL server on 127.0.0.1. `HOLDFAST_MYSQLD=/path/to/mysqld` runs every test on that MySQL server.
 */
import { execFile, execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { appendFile, mkdir, rm, writeFile } from "node:fs/promises";
import { userInfo } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { createConnection, type Connection } from "mysql2/promise";
import { createCertificate, type Certificate } from "./certificate.ts";
import { createClockShim, type ClockShim } from "./clock-shim.ts";
import { createOrCopyData } from "./data-copy.ts";
import { requireProgram } from "./programs.ts";
import { freePort, startProcess, temporaryDirectory } from "./server-process.ts";
import type { ServerProcess, TemporaryDirectory } from "./server-process.ts";

const run = promisify(execFile);

export interface MariadbServerOptions {
  /** Starts MySQL instead of MariaDB. For long tests only, because it may have to be downloaded. */
  readonly mysql?: boolean | undefined;
  /** Default: a free port. */
  readonly port?: number | undefined;
  /** The server's time zone, for example "Europe/Berlin". Default: UTC. */
  readonly timeZone?: string | undefined;
  /** Requires TLS, with a certificate from a private CA. Default: false. */
  readonly tls?: boolean | undefined;
  /** Enables `setClockOffset`. Default: false. */
  readonly clock?: boolean | undefined;
  /**
   * Stores the data in the temporary directory on disk. By default it is in /dev/shm if that exists, which also
   * survives a kill.
   */
  readonly disk?: boolean | undefined;
  /** Additional lines for the [server] section of the configuration file. */
  readonly settings?: readonly string[] | undefined;
  /** Like `settings`, for lines that do not affect the initial data, which can then come from the cache. */
  readonly runtimeSettings?: readonly string[] | undefined;
  /** Additional environment variables of the server. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  /** A file to create in the data directory before the first start. */
  readonly dataFile?: { readonly name: string; readonly text: string } | undefined;
}

export interface MariadbServer {
  readonly port: number;
  readonly pid: number;
  /** `mysql://holdfast:secret@127.0.0.1:PORT/holdfast`: an account with SELECT, INSERT, UPDATE, DELETE and CREATE on one database. */
  readonly url: string;
  /** The same database, for an account with all privileges. */
  readonly adminUrl: string;
  readonly isMysql: boolean;
  readonly socketPath: string;
  /** With `tls`, the CA certificate that clients must trust. */
  readonly certificate: Certificate | undefined;
  /** The server's log output. */
  output(): string;
  /** Runs statements as a superuser on a persistent connection. Returns the rows of the last one. */
  query(sql: string, values?: readonly unknown[]): Promise<Record<string, unknown>[]>;
  /** The same URL for another user or database. */
  urlFor(user: string, password: string, database?: string): string;
  /** SIGKILL. */
  kill(): Promise<void>;
  /** Sends SIGSTOP. Connections stay open, but the server does not respond. */
  freeze(): void;
  thaw(): void;
  /** Kills the server if it is running, and restarts it on the same port with its data. */
  restart(): Promise<void>;
  /** Offsets the server's wall clock from the real time. Requires `clock: true`. */
  setClockOffset(offsetMs: number): Promise<void>;
  /** Stops the server and removes its directory. */
  stop(): Promise<void>;
}

export async function startMariadb(options: MariadbServerOptions = {}): Promise<MariadbServer> {
  const mysqld = process.env["HOLDFAST_MYSQLD"] ?? (options.mysql === true ? await requireMysql() : undefined);
  const program = mysqld ?? (await requireProgram("mariadbd", MARIADB));
  const memory = options.disk !== true && existsSync(SHARED_MEMORY);
  const directory = await temporaryDirectory("mariadb", memory ? SHARED_MEMORY : undefined);
  try {
    const port = options.port ?? (await freePort());
    const shim = options.clock === true ? await createClockShim(directory.path) : undefined;
    const certificate = options.tls === true ? await createCertificate(directory.path) : undefined;
    const server = new PrivateMariadb(
      program,
      port,
      directory,
      { ...options, mysql: mysqld !== undefined },
      shim,
      certificate,
    );
    await server.start();
    return server;
  } catch (error) {
    await directory.remove();
    throw error;
  }
}

/** The path of MySQL's server. MariaDB installs a program of the same name. */
export function requireMysql(): Promise<string> {
  const accept = (path: string): boolean =>
    !execFileSync(path, ["--version"], { encoding: "utf8" }).includes("MariaDB");
  return requireProgram("mysqld", { what: "MySQL", conda: "mysql-server", brew: "mysql", accept });
}

const MARIADB = { what: "MariaDB", debian: ["mariadb-server"], brew: "mariadb" };
const SHARED_MEMORY = "/dev/shm";
const ADMIN = "holdfast_admin";
const USER = "holdfast";
const PASSWORD = "secret";

class PrivateMariadb implements MariadbServer {
  readonly port: number;
  readonly url: string;
  readonly socketPath: string;
  readonly certificate: Certificate | undefined;
  readonly adminUrl: string;
  readonly isMysql: boolean;
  readonly #program: string;
  readonly #directory: TemporaryDirectory;
  readonly #options: MariadbServerOptions;
  readonly #shim: ClockShim | undefined;
  readonly #adminPassword = randomBytes(16).toString("hex");
  #process: ServerProcess | undefined;
  #admin: Connection | undefined;

  constructor(
    program: string,
    port: number,
    directory: TemporaryDirectory,
    options: MariadbServerOptions,
    shim: ClockShim | undefined,
    certificate: Certificate | undefined,
  ) {
    this.port = port;
    this.socketPath = join(directory.path, "socket");
    this.certificate = certificate;
    this.#directory = directory;
    this.#options = options;
    this.#shim = shim;
    this.#program = program;
    this.isMysql = options.mysql === true;
    this.adminUrl = this.urlFor(ADMIN, this.#adminPassword);
    this.url = this.urlFor(USER, PASSWORD);
  }

  async start(): Promise<void> {
    const file = join(this.#directory.path, "mariadb.cnf");
    await writeFile(file, this.#settings().join("\n") + "\n", { mode: 0o600 });
    await writeFile(this.#initFile, this.#users().join("\n") + "\n", { mode: 0o600 });
    await mkdir(this.#data, { recursive: true });
    const install = (): Promise<void> => this.#install(`--defaults-file=${file}`);
    // Data may depend on settings.
    if (this.#options.settings !== undefined && !this.isMysql) await install();
    else await createOrCopyData(this.#data, this.#program, install);
    const { dataFile, runtimeSettings = [] } = this.#options;
    await appendFile(file, runtimeSettings.join("\n") + "\n");
    if (dataFile !== undefined) await writeFile(join(this.#data, dataFile.name), dataFile.text);
    this.#process = await startProcess({
      name: "mariadbd",
      command: this.#program,
      args: [`--defaults-file=${file}`],
      cwd: this.#directory.path,
      env: { ...this.#options.env, ...this.#shim?.env, TZ: this.#options.timeZone ?? "UTC" },
      ready: () => this.#answers(),
    });
  }

  get pid(): number {
    return this.#running.pid;
  }

  output(): string {
    return this.#running.output();
  }

  urlFor(user: string, password: string, database = USER): string {
    // The built-in accounts are already in MySQL's authentication cache.
    const query = this.isMysql && user !== USER && user !== ADMIN ? "?allowPublicKeyRetrieval=true" : "";
    return `mysql://${user}:${password}@127.0.0.1:${this.port}/${database}${query}`;
  }

  async query(sql: string, values: readonly unknown[] = []): Promise<Record<string, unknown>[]> {
    this.#admin ??= await this.#connect();
    const [rows] = await this.#admin.query(sql, [...values]);
    const last: unknown = Array.isArray(rows) && rows.some((each) => Array.isArray(each)) ? rows.at(-1) : rows;
    return Array.isArray(last) ? (last as Record<string, unknown>[]) : [];
  }

  async kill(): Promise<void> {
    this.#disconnect();
    await this.#running.kill();
    await rm(this.socketPath, { force: true });
  }

  freeze(): void {
    this.#running.freeze();
  }

  thaw(): void {
    this.#running.thaw();
  }

  async restart(): Promise<void> {
    await this.kill();
    await this.#running.restart();
  }

  async setClockOffset(offsetMs: number): Promise<void> {
    if (this.#shim === undefined) throw new Error("start the server with { clock: true } to move its clock");
    await this.#shim.setOffset(offsetMs);
  }

  async stop(): Promise<void> {
    this.#disconnect();
    await this.#process?.kill(); // the data is discarded, so a clean shutdown is unnecessary
    await this.#directory.remove();
  }

  async #install(settings: string): Promise<void> {
    if (this.isMysql) {
      await run(this.#program, [
        "--no-defaults",
        "--initialize",
        "--loose-innodb-redo-log-capacity=16M",
        `--user=${userInfo().username}`,
        `--datadir=${this.#data}`,
      ]);
      return;
    }
    const options = [settings, "--skip-test-db", "--auth-root-authentication-method=socket"];
    await run(await requireProgram("mariadb-install-db", MARIADB), options);
  }

  get #running(): ServerProcess {
    if (this.#process === undefined) throw new Error("the server has not been started");
    return this.#process;
  }

  get #data(): string {
    return join(this.#directory.path, "data");
  }

  get #initFile(): string {
    return join(this.#directory.path, "init.sql");
  }

  #settings(): string[] {
    const lines = [
      "[server]",
      `user=${userInfo().username}`,
      `datadir=${this.#data}`,
      `socket=${this.socketPath}`,
      `init-file=${this.#initFile}`,
      `pid-file=${join(this.#directory.path, "pid")}`,
      // A starting server deletes other servers' temporary files in a shared directory.
      `tmpdir=${this.#directory.path}`,
      "bind-address=127.0.0.1",
      `port=${this.port}`,
      "skip-name-resolve",
      "skip-log-bin",
      "performance-schema=OFF",
      "innodb-buffer-pool-size=16M",
      // MySQL has different options. The `loose` prefix lets a server ignore an unknown one.
      "loose-innodb-log-file-size=16M",
      "loose-innodb-redo-log-capacity=16M",
      "loose-mysqlx=OFF",
      "loose-secure-file-priv=",
      "max-connections=300",
    ];
    if (this.certificate !== undefined) {
      lines.push(`ssl-ca=${this.certificate.authorityFile}`, `ssl-cert=${this.certificate.certificateFile}`);
      lines.push(`ssl-key=${this.certificate.keyFile}`, "require-secure-transport=ON");
    }
    return [...lines, ...(this.#options.settings ?? [])];
  }

  /** Runs at every start, before the first connection. One statement per line. */
  #users(): string[] {
    return [
      `CREATE DATABASE IF NOT EXISTS ${USER};`,
      `CREATE USER IF NOT EXISTS ${ADMIN}@'%' IDENTIFIED BY '${this.#adminPassword}';`,
      `GRANT ALL ON *.* TO ${ADMIN}@'%' WITH GRANT OPTION;`,
      `CREATE USER IF NOT EXISTS ${USER}@'%' IDENTIFIED BY '${PASSWORD}';`,
      `GRANT SELECT, INSERT, UPDATE, DELETE, CREATE ON ${USER}.* TO ${USER}@'%';`,
    ];
  }

  async #connect(): Promise<Connection> {
    const admin = await createConnection({
      socketPath: this.socketPath,
      user: ADMIN,
      password: this.#adminPassword,
      database: USER,
      multipleStatements: true,
      supportBigNumbers: true,
    });
    admin.on("error", () => {
      if (this.#admin === admin) this.#admin = undefined;
    });
    return admin;
  }

  #disconnect(): void {
    this.#admin?.destroy();
    this.#admin = undefined;
  }

  async #answers(): Promise<boolean> {
    const probe = await this.#connect();
    try {
      await probe.ping();
      // MySQL accepts a password without TLS or an RSA key only after one login over a secure channel.
      if (this.isMysql)
        await (await createConnection({ socketPath: this.socketPath, user: USER, password: PASSWORD })).end();
      return true;
    } finally {
      probe.destroy();
    }
  }
}
