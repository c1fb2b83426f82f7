/** The command receives its environment and arguments unchanged, or is not started. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { findProgram } from "../../servers/programs.ts";
import { launcherEnvironment } from "../../src/cli/run/posix/environment.ts";
import { folder, holdfast, start } from "./command-line.ts";
import { HOLDFAST } from "./terminal.ts";

requireFacility("posix");

const AWKWARD = {
  channel: "stable",
  "spring.port": "it's\n$(false)\n",
  "-u": "x",
  "BASH_FUNC_read%%": "() { false; }",
  EMPTY: "",
  IFS: "x",
  OPTIND: "abc",
  PWD: "/elsewhere",
  OLDPWD: "/gone",
  PPID: "1",
  PS1: "> ",
  SHLVL: "many",
  SHELLOPTS: "noexec",
  RANDOM: "4",
  LINENO: "9",
  _: "last",
  HOLDFAST_RESTORE: "mine",
  é: "ü",
};
const variables = (output) =>
  output
    .split("\0")
    .filter((entry) => !/^(HOLDFAST_(NAME|TOKEN|HELD)=|$)/.test(entry))
    .sort();

test("the environment equals that of a direct start", async () => {
  requireFacility("linux");
  for (const env of [{}, { ...AWKWARD, 7: "numeric" }]) {
    const direct = await start("env", ["-0"], { env }).finished;
    const wrapped = await holdfast(["run", "a", "--", "env", "-0"], { env }).finished;
    assert.deepEqual(variables(wrapped.stdout), variables(direct.stdout));
  }
});

for (const shell of ["dash", "bash", "zsh", "busybox"].flatMap((name) => findProgram(name) ?? [])) {
  test(`the environment is unchanged if /bin/sh is ${shell}`, () => {
    const script = readFileSync(new URL("../../src/cli/run/posix/wait-for-lock.sh", import.meta.url), "utf8");
    for (const env of [{}, AWKWARD]) {
      const options = { argv0: "sh", env: launcherEnvironment(env), input: "1\n{}\n", encoding: "utf8" };
      const { stdout, stderr } = spawnSync(shell, ["-c", script, "holdfast", "0", "/usr/bin/env", "-0"], options);
      assert.deepEqual(
        [variables(stdout), stderr],
        [
          Object.entries(env)
            .map((entry) => entry.join("="))
            .sort(),
          "",
        ],
      );
    }
  });
}

test("bytes that are not UTF-8 are kept in variables and refused in arguments", async () => {
  requireFacility("linux");
  const sh = (line) => start("sh", ["-c", String.raw`bad=$(printf "\351'\n\205\377"); ${line}`]).finished;
  const kept = await sh(`env "V=$bad" "$bad=x" ${HOLDFAST} run a -- env | grep -av ^HOLDFAST_ | LC_ALL=C sort | cksum`);
  assert.deepEqual(kept, await sh(`env "V=$bad" "$bad=x" env | grep -av ^HOLDFAST_ | LC_ALL=C sort | cksum`));
  for (const command of ['-- echo "$bad"', '--command="echo $bad"']) {
    const { code, stdout } = await sh(`${HOLDFAST} run a ${command}`);
    assert.deepEqual([code, stdout], [64, ""]);
  }
  assert.equal((await holdfast(["run", "a", "--", "echo", "\ufffd"]).finished).stdout, "\ufffd\n");
});

test("arguments stay text, also for a script without #! or with = in its name", async () => {
  const { path } = await folder("pass-through");
  const words = ["", "a b", "A=b", "$HOME", "*", "--", "-n", "'\"\\\n"];
  for (const [name, header] of [
    ["a=b", "#!/bin/sh\n"],
    ["plain", ""],
  ]) {
    writeFileSync(join(path, name), `${header}printf '%s|' "$@"`, { mode: 0o755 });
    assert.equal(
      (await holdfast(["run", "a", "--", join(path, name), ...words]).finished).stdout,
      `${words.join("|")}|`,
    );
  }
});
