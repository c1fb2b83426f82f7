/** Installs Debian packages for tests that run as root. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { UnavailableError } from "./unavailable.ts";

const run = promisify(execFile);

export interface DebianPackage {
  /** What is needed, for the message: "ZooKeeper". */
  readonly what: string;
  readonly packages: readonly string[];
  /** Says whether it is there already (from whatever source). */
  readonly present: () => boolean;
}

/** Installs the packages unless `present()`. Rejects with `UnavailableError` if they cannot be installed here. */
export async function ensureDebianPackage({ what, packages, present }: DebianPackage): Promise<void> {
  if (present()) return;
  if (!canInstallDebianPackages()) {
    throw new UnavailableError(what, `Install it with "sudo apt-get install ${packages.join(" ")}".`);
  }
  await installDebianPackages(packages);
}

export function canInstallDebianPackages(): boolean {
  return existsSync("/etc/debian_version") && process.getuid?.() === 0;
}

/** Installs the packages without starting their system services. */
export async function installDebianPackages(packages: readonly string[]): Promise<void> {
  const command = `apt-get install -y --no-install-recommends -o DPkg::Lock::Timeout=300 ${packages.join(" ")}`;
  // Several test processes may need packages at the same time.
  await run("flock", [join(tmpdir(), "holdfast-apt.lock"), "sh", "-c", install(command)], {
    env: { ...process.env, DEBIAN_FRONTEND: "noninteractive" },
    maxBuffer: 64 * 1024 * 1024,
  });
}

/** policy-rc.d that exits with 101 keeps the packages from starting their services. */
function install(command: string): string {
  const policy = "/usr/sbin/policy-rc.d";
  return `
    if [ ! -e ${policy} ]; then
      printf '#!/bin/sh\\nexit 101\\n' > ${policy}; chmod 755 ${policy}; trap 'rm -f ${policy}' EXIT
    fi
    ${command} || { apt-get update && ${command}; }
  `;
}
