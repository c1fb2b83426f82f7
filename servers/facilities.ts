/** Operating-system facilities that some tests need. */
import { spawnSync } from "node:child_process";
import { UnavailableError } from "./unavailable.ts";

const isRoot = (): boolean => process.getuid?.() === 0;

function canUnshare(): boolean {
  const user = isRoot() ? [] : ["--map-root-user"];
  return spawnSync("unshare", [...user, "--net", "--mount", "--pid", "--fork", "--mount-proc", "true"]).status === 0;
}

const FACILITIES = {
  posix: {
    what: "POSIX signals, file modes and shell",
    advice: "Run the tests on Linux, macOS or WSL.",
    isPresent: () => process.platform !== "win32",
  },
  linux: {
    what: "Linux (/proc, LD_PRELOAD, util-linux)",
    advice: "Run the tests on Linux or in a Linux container.",
    isPresent: () => process.platform === "linux",
  },
  root: { what: "Root privileges", advice: "Run the tests as root in a container.", isPresent: isRoot },
  namespaces: {
    what: "Linux namespaces",
    advice: "Run the tests on Linux, as root or with unprivileged user namespaces enabled.",
    isPresent: canUnshare,
  },
};

export type Facility = keyof typeof FACILITIES;

/** Throws `UnavailableError` unless this machine has all of the facilities. */
export function requireFacility(...names: readonly Facility[]): void {
  for (const name of names) {
    const { what, advice, isPresent } = FACILITIES[name];
    if (!isPresent()) throw new UnavailableError(what, advice);
  }
}
