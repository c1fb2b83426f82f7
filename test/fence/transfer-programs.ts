/** Turns the programs of examples/transfers.md into worker processes. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { installPackage } from "../../servers/npm.ts";
import { asProgram, ROOT } from "../docs/examples.ts";

/** Version 6 requires a URL in the schema, and version 7 refuses one. */
const prismaSchema = (version) => `
generator client {
  provider            = "prisma-client"
  output              = "./generated"
  engineType          = "client"
  importFileExtension = "ts"
  moduleFormat        = "esm"
}
datasource db {
  provider = "postgresql"
  ${version.startsWith("6.") ? 'url = "postgres://localhost/unused"' : ""}
}
model account {
  id      Int @id
  balance Int
}
`;

/** Each message is a transfer. The reply is its outcome. */
const WORKER = `
process.on("message", ({ from, to, amount }) =>
  transfer(from, to, amount).then(
    () => process.send({ amount, outcome: "committed" }),
    (error) => process.send({ amount, outcome: error.mayHaveCommitted ? "unknown" : "rejected", error: error.message }),
  ),
);
process.send("ready");
`;

/** The page's programs by heading. */
export const PROGRAMS = Object.fromEntries(
  readFileSync(join(ROOT, "examples/transfers.md"), "utf8")
    .split(/^## /m)
    .filter((section) => section.includes("const transfer"))
    .map((section) => [section.split("\n")[0], /^```ts\n([^]*?)^```$/m.exec(section)[1]]),
);

/** Inside the repository, so that the programs find its libraries. */
export function programDirectory() {
  mkdirSync(join(ROOT, ".examples"), { recursive: true });
  return mkdtempSync(join(ROOT, ".examples", "transfers-"));
}

export async function generatePrismaClient(directory, version) {
  mkdirSync(join(directory, "node_modules/@prisma"), { recursive: true });
  for (const name of ["prisma", "@prisma/client", "@prisma/adapter-pg"]) {
    const installed = join(await installPackage(name, version), "node_modules", name);
    symlinkSync(installed, join(directory, "node_modules", name));
  }
  writeFileSync(join(directory, "package.json"), '{ "type": "module" }');
  writeFileSync(join(directory, "schema.prisma"), prismaSchema(version));
  // `generate` does not use the native engines, but downloads them unless these name a file.
  const engines = { PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, PRISMA_QUERY_ENGINE_LIBRARY: process.execPath };
  const env = { ...process.env, ...engines, CHECKPOINT_DISABLE: "1" };
  await promisify(execFile)(process.execPath, ["node_modules/prisma/build/index.js", "generate"], {
    cwd: directory,
    env,
  });
}

/** Changes only the server, the size of the pool and the lease. */
export function writeWorker(directory, library, url, ttlMs) {
  let code = PROGRAMS[library];
  if (url.startsWith("mysql"))
    code = code.replaceAll('"postgres"', '"mysql"').replace('client: "pg"', 'client: "mysql2"');
  for (const [from, to] of [
    [/"\w+:\/\/user:secret@localhost\/app"/, JSON.stringify(url)],
    [/(max|poolSize|connectionLimit): 10/, "$1: 2"],
    [/connect\(url\)/, `connect(url, { ttlMs: ${ttlMs} })`],
  ]) {
    assert.match(code, from);
    code = code.replace(from, to);
  }
  const path = join(directory, `${library}.ts`);
  writeFileSync(path, asProgram(code) + WORKER);
  return path;
}
