/** `node test/upgrade/write-kubernetes-fixture.ts COMMIT` saves the Leases that the release writes. */
import { writeFileSync } from "node:fs";
import { startKubernetes } from "../../servers/kubernetes.ts";
import { recordFixture } from "./record-fixture.ts";

const [commit] = process.argv.slice(2);
const cluster = await startKubernetes();
const account = await cluster.createAccount();
const fixture = await recordFixture(commit, account.url(), async () => {
  const { items } = await cluster.admin("GET", account.leases);
  return items.map(({ metadata: { name, labels, annotations }, spec }) => ({
    metadata: { name, labels, annotations },
    spec,
  }));
});
writeFileSync(new URL(`fixtures/kubernetes-${commit}.json`, import.meta.url), `${JSON.stringify(fixture, null, 2)}\n`);
await cluster.stop();
