/** Asks the API server what the account may do with Leases. Every authenticated account may send these reviews. */
import type { Api } from "./api.ts";

type Rule = Partial<Record<"verbs" | "apiGroups" | "resources" | "resourceNames", readonly string[]>>;

const REVIEWS = "/apis/authorization.k8s.io/v1";
const GROUP = "coordination.k8s.io";

/** Without `name`, the permission must cover every Lease in the namespace. */
export async function isAllowed(api: Api, namespace: string, verb: string, name?: string): Promise<boolean> {
  const spec = { resourceAttributes: { group: GROUP, resource: "leases", namespace, verb, name } };
  const path = `${REVIEWS}/selfsubjectaccessreviews`;
  const { object } = await api.call<{ status?: { allowed: boolean } }>("POST", path, { spec });
  return object?.status?.allowed === true;
}

/** The Leases that the account's Roles list in `resourceNames`. */
export async function namedLeases(api: Api, namespace: string): Promise<string[]> {
  const path = `${REVIEWS}/selfsubjectrulesreviews`;
  const { object } = await api.call<{ status?: { resourceRules?: Rule[] } }>("POST", path, { spec: { namespace } });
  const names = (object?.status?.resourceRules ?? [])
    .filter(({ apiGroups, resources }) => covers(apiGroups, GROUP) && covers(resources, "leases"))
    .flatMap(({ resourceNames }) => resourceNames ?? []);
  return [...new Set(names)].sort();
}

function covers(values: readonly string[] | undefined, wanted: string): boolean {
  return values?.some((value) => value === wanted || value === "*") ?? false;
}
