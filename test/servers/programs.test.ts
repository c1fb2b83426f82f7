import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { condaEnvironment } from "../../servers/programs.ts";

/** Creates the environment that follows `-p`, and records in it the package cache that it used. */
const MANAGER = `#!/bin/sh
while [ "$1" != -p ]; do shift; done
mkdir -p "$2" "\${CONDA_PKGS_DIRS:?}" && printf %s "$CONDA_PKGS_DIRS" > "$2/package-cache"
`;

test("concurrent conda installations share no package cache, and leave none behind", async (t) => {
  requireFacility("posix");
  const bin = mkdtempSync(join(tmpdir(), "holdfast-conda-"));
  writeFileSync(join(bin, "micromamba"), MANAGER, { mode: 0o755 });
  process.env.PATH = `${bin}${delimiter}${process.env.PATH}`;
  const name = randomUUID();
  t.after(() => {
    const cached = globSync(join(import.meta.dirname, `../../.runtimes/conda-${name}*`));
    for (const path of [bin, ...cached]) rmSync(path, { recursive: true });
  });

  const environments = await Promise.all([condaEnvironment(`${name}-a`), condaEnvironment(`${name}-b`)]);

  const caches = environments.map((directory) => readFileSync(join(directory, "package-cache"), "utf8"));
  assert.notEqual(caches[0], caches[1]);
  assert.deepEqual(caches.filter(existsSync), []);
});
