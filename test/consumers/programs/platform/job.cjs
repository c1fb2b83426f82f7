/** The command that cli.mjs runs. */
const { spawn } = require("node:child_process");

const [mode, ...words] = process.argv.slice(2);
if (mode === "tree") {
  // On Windows, a child that is not detached would die with this process anyway.
  const child = spawn(process.execPath, ["-e", "setTimeout(() => {}, 60_000)"], {
    stdio: "ignore",
    detached: process.platform === "win32",
  });
  console.log(JSON.stringify({ pids: [process.pid, child.pid], token: process.env.HOLDFAST_TOKEN }));
} else {
  console.log(JSON.stringify({ words, env: process.env, cwd: process.cwd() }));
  process.exitCode = Number(mode);
}
