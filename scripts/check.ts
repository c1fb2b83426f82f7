/** `npm run check`: runs the type, lint, format and package checks concurrently, then the tests. */
import { spawn } from "node:child_process";
import { text } from "node:stream/consumers";
import { npmCommand } from "../servers/npm.ts";

const CHECKS = ["types", "lint:code", "lint:format", "package"];

/** Prints the script's output after it exits. Returns whether it passed. */
async function passes(script: string): Promise<boolean> {
  const from = performance.now();
  const child = spawn(...npmCommand(["run", "--silent", script]), {
    stdio: ["ignore", "pipe", "pipe"],
    // The checks share the CPUs, and a second type-checking thread would repeat much of the first one's work.
    env: { ...process.env, GOMAXPROCS: "1" },
  });
  const ended = new Promise<number | null>((resolve, reject) => child.on("close", resolve).on("error", reject));
  const [code, output, errors] = await Promise.all([ended, text(child.stdout), text(child.stderr)]);
  const seconds = Math.ceil((performance.now() - from) / 1_000);
  console.log(`${output}${errors}${script}: ${code === 0 ? "passed" : "FAILED"} in ${seconds} s\n`);
  return code === 0;
}

const outcomes = await Promise.all(CHECKS.map(passes));
if (outcomes.includes(false)) process.exit(1);
// The package check has already built it.
const env = { ...process.env, HOLDFAST_BUILT: "1" };
spawn(...npmCommand(["test"]), { stdio: "inherit", env }).on("close", (code) => process.exit(code ?? 1));
