/** A private Kubernetes control plane on 127.0.0.1: etcd, and API servers with RBAC and service-account tokens. */
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { realpathSync } from "node:fs";
import { copyFile, mkdir, readFile, rename, writeFile } from "node:fs/promises";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { type Certificate, createCertificate } from "./certificate.ts";
import { type EtcdServer, startEtcd } from "./etcd.ts";
import { requireProgram } from "./programs.ts";
import {
  freePort,
  type ServerProcess,
  startProcess,
  type TemporaryDirectory,
  temporaryDirectory,
} from "./server-process.ts";

const SOURCE = { conda: "kubernetes-server" };
/** Keeps the programs away from a cluster in which the tests themselves may be running. */
const NO_CLUSTER = { KUBERNETES_SERVICE_HOST: "", KUBERNETES_SERVICE_PORT: "", KUBERNETES_MASTER: "", KUBECONFIG: "" };

interface Role {
  readonly rules: readonly { verbs: string[]; resourceNames?: string[] }[];
}

/** A namespace with one service account. */
export interface KubernetesAccount {
  readonly namespace: string;
  /** Contains `token`, `ca.crt` and `namespace`, as in a pod. */
  readonly directory: string;
  readonly tokenFile: string;
  /** The API path of the namespace's Leases. */
  readonly leases: string;
  /** The external URL, to which `&name=value` can be appended. Default port: that of the first API server. */
  url(port?: number): string;
  /** Replaces the token file and revokes the previous token. API servers cache its validity for up to 10 s. */
  rotateToken(): Promise<void>;
}

/** Rejects with `UnavailableError` if a program is missing and cannot be installed. */
export async function startKubernetes({ apiServers = 1 } = {}): Promise<KubernetesCluster> {
  await requireProgram("kube-apiserver", SOURCE);
  const directory = await temporaryDirectory("kubernetes");
  const cluster = new KubernetesCluster(directory, await createCertificate(directory.path), await startEtcd());
  try {
    for (let count = 0; count < apiServers; count++) await cluster.addApiServer();
    return cluster;
  } catch (error) {
    await cluster.stop();
    throw error;
  }
}

export class KubernetesCluster {
  readonly etcd: EtcdServer;
  /** Its CA also signs client certificates. */
  readonly certificate: Certificate;
  readonly apiServers: { readonly port: number; readonly process: ServerProcess }[] = [];
  readonly #directory: TemporaryDirectory;
  readonly #adminToken = randomUUID();

  constructor(directory: TemporaryDirectory, certificate: Certificate, etcd: EtcdServer) {
    this.#directory = directory;
    this.certificate = certificate;
    this.etcd = etcd;
  }

  /** The port of the first running API server. */
  get port(): number {
    const server = this.apiServers.find((each) => each.process.running) ?? this.apiServers[0];
    if (server === undefined) throw new Error("no API server has been started");
    return server.port;
  }

  async addApiServer(): Promise<void> {
    const { authorityFile, certificateFile, keyFile } = this.certificate;
    const port = await freePort();
    const tokens = join(this.#directory.path, "tokens.csv");
    await writeFile(tokens, `${this.#adminToken},admin,1,system:masters\n`);
    const process = await startProcess({
      name: "kube-apiserver",
      command: await requireProgram("kube-apiserver", SOURCE),
      env: NO_CLUSTER,
      args: [
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        // The default reconciler rejects a loopback address.
        "--endpoint-reconciler-type=none",
        "--service-cluster-ip-range=127.9.0.0/24",
        `--secure-port=${port}`,
        `--etcd-servers=${this.etcd.url}`,
        `--cert-dir=${this.#directory.path}`,
        `--tls-cert-file=${certificateFile}`,
        `--tls-private-key-file=${keyFile}`,
        `--client-ca-file=${authorityFile}`,
        `--token-auth-file=${tokens}`,
        "--authorization-mode=RBAC",
        `--service-account-key-file=${certificateFile}`,
        `--service-account-signing-key-file=${keyFile}`,
        `--service-account-issuer=https://127.0.0.1:${this.apiServers[0]?.port ?? port}`,
      ],
      ready: () => sleep(200).then(() => this.isReady(port)),
    });
    this.apiServers.push({ port, process });
  }

  isReady(port: number): Promise<boolean> {
    return this.#send(port, "GET", "/readyz").then(
      () => true,
      () => false,
    );
  }

  /** A request as the cluster's administrator. A string body is YAML. Rejects unless the request succeeds. */
  async admin<T = unknown>(method: string, path: string, body?: object | string): Promise<T> {
    return JSON.parse(await this.#send(this.port, method, path, body)) as T;
  }

  /** The account has exactly the Role in `roleFile` of the examples, apart from `withoutVerbs`. */
  async createAccount(
    withoutVerbs: readonly string[] = [],
    roleFile = "kubernetes-role.yaml",
  ): Promise<KubernetesAccount> {
    const namespace = `test-${randomUUID().slice(0, 8)}`;
    const core = `/api/v1/namespaces/${namespace}`;
    await this.admin("POST", "/api/v1/namespaces", { metadata: { name: namespace } });
    await this.admin("POST", `${core}/serviceaccounts`, { metadata: { name: "app" } });
    await this.#bindRole(namespace, withoutVerbs, roleFile);
    const directory = join(this.#directory.path, namespace);
    const [ca, tokenFile] = [join(directory, "ca.crt"), join(directory, "token")];
    await mkdir(directory);
    await copyFile(this.certificate.authorityFile, ca);
    await writeFile(join(directory, "namespace"), namespace);
    let secret: string | undefined;
    // A token is valid only while the object that it is bound to exists.
    const rotateToken = async (): Promise<void> => {
      const name = randomUUID();
      await this.admin("POST", `${core}/secrets`, { metadata: { name } });
      const spec = { expirationSeconds: 86_400, boundObjectRef: { apiVersion: "v1", kind: "Secret", name } };
      const { status } = await this.admin<{ status: { token: string } }>("POST", `${core}/serviceaccounts/app/token`, {
        spec,
      });
      await writeFile(`${tokenFile}.${name}`, status.token);
      await rename(`${tokenFile}.${name}`, tokenFile);
      const previous = secret;
      secret = name;
      if (previous !== undefined) await this.admin("DELETE", `${core}/secrets/${previous}`);
    };
    await rotateToken();
    const query = new URLSearchParams({ ca, tokenFile }).toString();
    const url = (port = this.port): string => `kubernetes://127.0.0.1:${port}/${namespace}?${query}`;
    const leases = `/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases`;
    return { namespace, directory, tokenFile, leases, url, rotateToken };
  }

  /** The text of a kubeconfig file for the first API server. */
  kubeconfig(user: object, namespace?: string, clusterFields: object = {}): string {
    const cluster = {
      server: `https://127.0.0.1:${this.port}`,
      "certificate-authority": this.certificate.authorityFile,
      ...clusterFields,
    };
    return JSON.stringify({
      apiVersion: "v1",
      kind: "Config",
      clusters: [{ name: "test", cluster }],
      users: [{ name: "test", user }],
      contexts: [{ name: "test", context: { cluster: "test", user: "test", namespace } }],
      "current-context": "test",
    });
  }

  /** Runs kubectl as the administrator and returns its output. */
  async kubectl(namespace: string, ...args: string[]): Promise<string> {
    const command = await requireProgram("kubectl", {
      brew: "kubernetes-cli",
      conda: "kubernetes-client",
      // That one is a dispatcher, which looks for a cluster in order to choose a version.
      accept: (path) => !realpathSync(path).includes("google-cloud-sdk"),
    });
    const flags = [`--kubeconfig=${await this.#adminKubeconfig()}`, `--namespace=${namespace}`];
    return (await promisify(execFile)(command, [...flags, ...args], { env: { HOME: this.#directory.path } })).stdout;
  }

  /** Starts kube-scheduler as a client-go candidate for a Lease, and waits until it campaigns. The caller stops it. */
  async startScheduler(namespace: string, lease: string): Promise<ServerProcess> {
    const scheduler = await startProcess({
      name: "kube-scheduler",
      command: await requireProgram("kube-scheduler", SOURCE),
      env: NO_CLUSTER,
      args: [
        `--kubeconfig=${await this.#adminKubeconfig()}`,
        "--secure-port=0",
        `--leader-elect-resource-namespace=${namespace}`,
        `--leader-elect-resource-name=${lease}`,
      ],
      ready: async () => true,
    });
    while (!/attempting to acquire leader lease/i.test(scheduler.output())) {
      if (!scheduler.running) throw new Error(`kube-scheduler has exited. Its output:\n${scheduler.output()}`);
      await sleep(50);
    }
    return scheduler;
  }

  async stop(): Promise<void> {
    for (const { process } of this.apiServers) await process.kill();
    await this.etcd.stop();
    await this.#directory.remove();
  }

  async #bindRole(namespace: string, withoutVerbs: readonly string[], roleFile: string): Promise<void> {
    const rbac = `/apis/rbac.authorization.k8s.io/v1/namespaces/${namespace}`;
    const yaml = await readFile(new URL(`../examples/${roleFile}`, import.meta.url), "utf8");
    const role = await this.admin<Role>("POST", `${rbac}/roles?dryRun=All`, yaml);
    const rules = role.rules
      .map((rule) => ({ ...rule, verbs: rule.verbs.filter((verb) => !withoutVerbs.includes(verb)) }))
      .filter(({ verbs }) => verbs.length > 0);
    await this.admin("POST", `${rbac}/roles`, { metadata: { name: "holdfast" }, rules });
    await this.admin("POST", `${rbac}/rolebindings`, {
      metadata: { name: "holdfast" },
      roleRef: { kind: "Role", name: "holdfast" },
      // The user is the subject of `certificate`, which tests also present as a client certificate.
      subjects: [
        { kind: "ServiceAccount", name: "app", namespace },
        { kind: "User", name: "localhost" },
      ],
    });
    // Each API server learns of the binding asynchronously.
    const [verb, name] = [rules[0]?.verbs[0], rules[0]?.resourceNames?.[0]];
    const resourceAttributes = { group: "coordination.k8s.io", resource: "leases", namespace, verb, name };
    const review = { spec: { user: "localhost", resourceAttributes } };
    const path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    for (const { port } of this.apiServers) {
      while (!(await this.#send(port, "POST", path, review)).includes('"allowed":true')) await sleep(20);
    }
  }

  async #adminKubeconfig(): Promise<string> {
    const file = join(this.#directory.path, `kubeconfig-${randomUUID()}`);
    await writeFile(file, this.kubeconfig({ token: this.#adminToken }));
    return file;
  }

  async #send(port: number, method: string, path: string, body?: object | string): Promise<string> {
    const type = typeof body === "string" ? "yaml" : method === "PATCH" ? "merge-patch+json" : "json";
    const headers = { authorization: `Bearer ${this.#adminToken}`, "content-type": `application/${type}` };
    const options = {
      method,
      headers,
      ca: this.certificate.authority,
      agent: false,
      signal: AbortSignal.timeout(30_000),
    };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(`https://127.0.0.1:${port}${path}`, options, resolve)
        .on("error", reject)
        .end(typeof body === "object" ? JSON.stringify(body) : body);
    });
    const content = await text(response);
    if ((response.statusCode ?? 500) >= 300) throw new Error(`${method} ${path}: ${response.statusCode} ${content}`);
    return content;
  }
}
