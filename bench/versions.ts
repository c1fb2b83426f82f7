/** The versions of the servers and libraries that a run measured. */
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { PREVIOUS_RELEASE } from "../scripts/releases.ts";

/** Debian's packages that the servers and the peers in other languages come from. */
const PACKAGES = [
  "redis-server",
  "postgresql-15",
  "mariadb-server",
  "libzookeeper-java",
  "libcurator-recipes-java",
  "python3-kazoo",
];
/** The drivers that the engines and the peers use. */
const CLIENTS = ["ioredis", "pg", "mysql2"];

interface Manifest {
  readonly version: string;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

export function versions(): Record<string, string> {
  const { version, devDependencies: own = {} } = manifest("../package.json");
  const peers = Object.entries(manifest("package.json").dependencies ?? {});
  return {
    Holdfast: `${version} at commit ${git("rev-parse", "--short", "HEAD")}; the previous release is ${previousCommit()}`,
    Servers: PACKAGES.map((name) => `${name} ${debianVersion(name)}`).join(", "),
    Drivers: CLIENTS.map((name) => `${name} ${own[name] ?? "unknown"}`).join(", "),
    Peers: peers
      .map(([name, version]) => (version.startsWith("npm:") ? version.slice(4) : `${name}@${version}`))
      .join(", "),
  };
}

/** Whether the recorded commit would not be the source that was measured. */
export function hasUncommittedSource(): boolean {
  return git("status", "--porcelain", "../src") !== "";
}

function git(...args: string[]): string {
  return execFileSync("git", args, { cwd: import.meta.dirname, encoding: "utf8" }).trim();
}

function manifest(file: string): Manifest {
  return JSON.parse(readFileSync(join(import.meta.dirname, file), "utf8")) as Manifest;
}

function debianVersion(name: string): string {
  const { status, stdout } = spawnSync("dpkg-query", ["-W", "-f", "${Version}", name], { encoding: "utf8" });
  return status === 0 ? stdout : "(not from a Debian package)";
}

/** The release to compare with. `--previous` selects another one. */
export function previousCommit(): string {
  return process.env["HOLDFAST_BENCH_PREVIOUS"] ?? PREVIOUS_RELEASE;
}
