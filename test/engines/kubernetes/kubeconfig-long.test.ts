/** Kubeconfig files in the library and the CLI. Every cluster and proxy that they name is on 127.0.0.1. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { type AddressInfo, createConnection, type Socket } from "node:net";
import { delimiter, dirname, join } from "node:path";
import { pipeline } from "node:stream";
import { test, type TestContext } from "node:test";
import { rootCertificates } from "node:tls";
import { promisify } from "node:util";
import { installPackage } from "../../../servers/npm.ts";
import { kubernetes } from "../../../src/engines/kubernetes/index.ts";
import { MAIN } from "../../built.ts";
import { stage, until } from "./stage.ts";

const CLIENT = "@kubernetes/client-node";

/** An HTTP proxy whose tunnels all lead to `port`. */
async function startProxy(t: TestContext, port: number) {
  const tunnels = new Set<Socket>();
  const server = createServer().on("connect", (_, socket: Socket) => {
    tunnels.add(socket.on("close", () => tunnels.delete(socket)));
    socket.write("HTTP/1.1 200 Connection Established\r\n\r\n");
    pipeline(socket, createConnection(port, "127.0.0.1"), socket, () => socket.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => void server.close());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, tunnels };
}

async function stageWithClient(t: TestContext, version: string) {
  const staged = await stage(t);
  const { account, cluster } = staged;
  const project = await installPackage(CLIENT, version);
  const token = readFileSync(account.tokenFile, "utf8");
  const engineWith = (clusterFields: object) => {
    const { KubeConfig } = createRequire(join(project, "package.json"))(CLIENT);
    const kubeConfig = new KubeConfig();
    kubeConfig.loadFromString(cluster.kubeconfig({ token }, account.namespace, clusterFields));
    return kubernetes({ kubeConfig });
  };
  const file = join(account.directory, ".kube", "config");
  mkdirSync(join(account.directory, ".kube"));
  const config = JSON.parse(cluster.kubeconfig({ token }, account.namespace));
  config.contexts.push({ name: "app@other", context: { cluster: "test", user: "test", namespace: "other" } });
  writeFileSync(file, JSON.stringify(config));
  const env = { HOME: account.directory, KUBECONFIG: file };
  const run = (flags: string[], cwd = project, variables = {}) =>
    promisify(execFile)(process.execPath, [MAIN, "run", "cli", ...flags, "--", process.execPath, "-p", "'ran'"], {
      cwd,
      env: { ...env, ...variables },
    });
  return { ...staged, engineWith, file, run };
}

for (const version of ["1.4.0", "2.0.2"]) {
  test(`client ${version}: requests and watches go through proxy-url, and close ends the tunnels`, async (t) => {
    const { engineWith, gateway, open } = await stageWithClient(t, version);
    const proxy = await startProxy(t, gateway.port);
    // The kubeconfig names the API server itself, so only the proxy leads to the gateway.
    const locks = await open(engineWith({ "proxy-url": proxy.url }));
    assert.ok(gateway.requests > 0);
    const lock = await locks.acquire("a", { ttlMs: 600_000 });
    await until("the holder watches", async () => gateway.watches.size === 1);
    await (await open()).evict("a", lock.token);
    await until("the holder is notified", async () => lock.signal.aborted);
    await assert.rejects(
      open(engineWith({ "proxy-url": proxy.url, "certificate-authority": undefined })),
      /certificate/,
    );
    await locks.close();
    await until("the tunnels are closed", async () => proxy.tunnels.size === 0, 20_000);
  });

  test(`client ${version}: a kubeconfig may be UTF-16, but not larger than 16 MiB`, async (t) => {
    const { file, run } = await stageWithClient(t, version);
    writeFileSync(file, `\ufeff${readFileSync(file, "utf8")}`, "utf16le");
    assert.equal((await run(["--kubeconfig", file])).stdout, "ran\n");
    const other = `${file}.other`;
    writeFileSync(other, "contexts:\n- { name: unused, context: { cluster: test, user: test } }\n");
    for (const KUBECONFIG of ["", file, [other, "", file].join(delimiter)]) {
      assert.equal((await run(["--context=test"], undefined, { KUBECONFIG })).stdout, "ran\n", KUBECONFIG);
    }
    // kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig: the first file to set a key wins.
    const [later, empty] = [`${file}.later`, `${file}.empty`];
    writeFileSync(later, "contexts:\n- { name: test, context: { cluster: gone, user: test } }\n");
    writeFileSync(empty, "");
    const runWith = (...paths: string[]) => run(["--context=test"], undefined, { KUBECONFIG: paths.join(delimiter) });
    assert.equal((await runWith(`${file}.missing`, empty, file, file, later)).stdout, "ran\n");
    await assert.rejects(runWith(later, file), { code: 78, stderr: /no cluster "gone"/ });
    await assert.rejects(runWith(`${file}.missing`), { code: 78, stderr: /none of the files that KUBECONFIG lists/ });
    truncateSync(file, 2 ** 30);
    for (const option of [`--kubeconfig=${file}`, "--context=test"]) {
      await assert.rejects(run([option]), { code: 78, stderr: /at most 16 MiB/ });
    }
  });

  test(`client ${version}: only insecure-skip-tls-verify accepts an unknown CA`, async (t) => {
    const { file, run } = await stageWithClient(t, version);
    const config = JSON.parse(readFileSync(file, "utf8"));
    const runWith = (isSkipped: boolean) => {
      config.clusters[0].cluster = { server: config.clusters[0].cluster.server, "insecure-skip-tls-verify": isSkipped };
      writeFileSync(file, JSON.stringify(config));
      return run(["--kubeconfig", file]);
    };
    await assert.rejects(runWith(false), { code: 69, stderr: /certificate/ });
    assert.deepEqual({ ...(await runWith(true)) }, { stdout: "ran\n", stderr: "" });
  });

  test(`client ${version}: the CLI reads tokenFile, and names what is missing or damaged`, async (t) => {
    const { account, cluster, file, run } = await stageWithClient(t, version);
    const token = readFileSync(account.tokenFile, "utf8");
    writeFileSync(join(dirname(file), "token"), `${token}\r\n`);
    const runWith = (user: object, clusterFields = {}, context = {}) => {
      const config = JSON.parse(cluster.kubeconfig(user, account.namespace, clusterFields));
      Object.assign(config.contexts[0].context, context);
      writeFileSync(file, JSON.stringify(config));
      return run(["--kubeconfig", file]);
    };
    assert.equal((await runWith({ tokenFile: "token" })).stdout, "ran\n");
    const damagedKey = "-----BEGIN PRIVATE KEY-----\nAAAA\n";
    const damaged = { "certificate-authority": undefined, "certificate-authority-data": btoa("-----BEGIN CERT") };
    for (const [stderr, ...fields] of [
      [/cannot read the kubeconfig's tokenFile \(ENOENT\)/, { tokenFile: "missing" }],
      [/no user with credentials/, {}],
      [/no cluster "gone"/, { token }, {}, { cluster: "gone" }],
      [/no user "gone"/, { token }, {}, { user: "gone" }],
      [/context.cluster is missing/, { token }, {}, { cluster: undefined }],
      [/client key/, { "client-certificate-data": btoa(rootCertificates[0]), "client-key-data": btoa(damagedKey) }],
      [/certificate-authority-data .* damaged/, { token }, damaged],
    ]) {
      await assert.rejects(runWith(...fields), { code: 78, stderr });
    }
  });

  test(`client ${version}: the CLI selects a file, a context and a namespace`, async (t) => {
    const { account, cluster, file, names, run } = await stageWithClient(t, version);
    assert.deepEqual({ ...(await run(["--kubeconfig", file])) }, { stdout: "ran\n", stderr: "" });
    assert.deepEqual(await names(), ["cli"]);
    await assert.rejects(run(["--context", "app@other"]), { stderr: /in the namespace "other"/ });
    await run(["--context", "app@other", "--url", `kubernetes:${account.namespace}?labels=team=billing`]);
    assert.match(JSON.stringify(await cluster.admin("GET", `${account.leases}/cli`)), /"team":"billing"/);
  });
}

test("the CLI reads a kubeconfig only on request, and explains mistakes without quoting it", async (t) => {
  const { account, file, names, run, url } = await stageWithClient(t, "2.0.2");
  const malformed = join(account.directory, "malformed");
  writeFileSync(malformed, "users:\n- token: s3cret\n  : [");
  for (const [flags, stderr] of [
    [["--url", "kubernetes:"], /Outside a pod.*--kubeconfig/],
    [["--context", "typo"], /no context "typo"/],
    [["--kubeconfig", `${file}.missing`], /ENOENT/],
    [["--kubeconfig", malformed], /^(?!.*s3cret).*invalid content/s],
    [["--kubeconfig", file, "--url", "memory:"], /require a Kubernetes URL/],
    [["--kubeconfig", file, "--url", url], /must not have a host/],
    [["--kubeconfig", file, "--url", "kubernetes:?ca=file"], /must not have ca/],
  ] as const) {
    await assert.rejects(run([...flags]), { code: 78, stderr });
  }
  await assert.rejects(run(["--context", ""]), { code: 64 });
  await assert.rejects(run(["--kubeconfig", file], account.directory), { code: 78, stderr: /npm install @kubernetes/ });
  assert.deepEqual(await names(), []);
});
