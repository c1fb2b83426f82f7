/** Follows docs/deploy/kubernetes.md on a real API server. It has no nodes, so local processes play the pods. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { copyFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { startKubernetes } from "../../servers/kubernetes.ts";
import { ROOT } from "../../site/markdown.ts";
import { Running, until } from "../cli/command-line.ts";
import { asProgram, blocksOf } from "./examples.ts";

const blocks = (language) => blocksOf("docs/deploy/kubernetes.md", language);

test("the manifests are valid, one replica leads, and another takes over at SIGTERM", async (t) => {
  const cluster = await startKubernetes();
  t.after(() => cluster.stop());
  const kubectl = (...args) => cluster.kubectl("default", ...args);
  const cwd = (await temporaryDirectory("deploy")).path;

  for (const line of blocks("sh")
    .join("")
    .replaceAll(/\\\n */g, "")
    .trim()
    .split("\n"))
    await kubectl(
      ...line
        .split(" ")
        .slice(1)
        .map((word) => word.replace("node_modules/holdfast", ROOT)),
    );
  writeFileSync(join(cwd, "all.yaml"), blocks("yaml").join("---\n"));
  assert.match(await kubectl("apply", "--validate=strict", "-f", join(cwd, "all.yaml")), /deployment.*\ncronjob/);

  const pod = JSON.parse(await kubectl("get", "deployment", "poller", "-o", "json")).spec.template.spec;
  writeFileSync(join(cwd, "token"), await kubectl("create", "token", pod.serviceAccountName));
  writeFileSync(join(cwd, "namespace"), "default");
  copyFileSync(cluster.certificate.authorityFile, join(cwd, "ca.crt"));
  writeFileSync(join(cwd, "leader.mjs"), asProgram(blocks("js")[0]));
  const env = {
    KUBERNETES_SERVICE_HOST: "127.0.0.1",
    KUBERNETES_SERVICE_PORT: String(cluster.port),
    HOLDFAST_URL: `${pod.containers[0].env[0].value}?serviceAccountDir=${cwd}`,
  };
  const replicas = [1, 2, 3].map(() => new Running(spawn(process.execPath, ["leader.mjs"], { cwd, env })));
  t.after(() => replicas.forEach(({ child }) => child.kill("SIGKILL")));

  while (replicas.length > 0) {
    const leaders = () => replicas.filter(({ stdout }) => stdout.includes("polling"));
    await until(
      () => leaders().length > 0,
      () => replicas.map(({ stderr }) => stderr).join(""),
    );
    const [leader] = leaders();
    assert.match(await kubectl("get", "lease", "feed-poller"), new RegExp(`:${leader.pid}\\b`));
    assert.equal(leaders().length, 1);
    leader.child.kill("SIGTERM");
    assert.equal((await leader.finished).signal, "SIGTERM");
    assert.doesNotMatch(await kubectl("get", "lease", "feed-poller"), new RegExp(`:${leader.pid}\\b`));
    replicas.splice(replicas.indexOf(leader), 1);
  }
});
