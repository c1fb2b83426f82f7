/** Installs Debian packages for tests that run as root. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);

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
