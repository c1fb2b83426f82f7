/** Checks that the configured servers belong to one deployment, and explains the fix if they do not. */
import { withListedAddresses } from "./aliases.ts";
import { listOf, type MemberList } from "./members.ts";
import { isReplaced, isVoter, newestList, type NodeView, positionsOf } from "./node-view.ts";
import type { Settings } from "./options.ts";

export interface MembershipProblem {
  /** If true, the client treats the server as dead. Otherwise it must be reconfigured. */
  readonly tolerable: boolean;
  readonly message: string;
}

/** Returns a message if two addresses lead to the same server. */
export function duplicateServer(views: readonly NodeView[]): string | undefined {
  const byRun = new Map<string, string>();
  for (const { connected, address, run } of views) {
    if (!connected) continue;
    const other = byRun.get(run);
    if (other !== undefined) return `${other} and ${address} are the same server`;
    byRun.set(run, address);
  }
  return undefined;
}

/** Returns the most serious problem of the connected servers. */
export function membershipProblem(servers: readonly NodeView[], settings: Settings): MembershipProblem | undefined {
  const newest = newestList(servers);
  const views = withListedAddresses(servers, newest);
  if (newest === undefined || !settings.restartGuard) return undefined;
  const general = disagreement(views, newest, settings);
  if (general !== undefined) return { tolerable: false, message: general };
  const positions = positionsOf(views, newest, settings.replaces);
  const strangers = views.filter(({ connected }, node) => connected && positions[node] === -1);
  const problems = strangers.map((view) => strangerProblem(view, newest));
  return problems.find(({ tolerable }) => !tolerable) ?? problems[0];
}

/** Clients that disagree about these would not exclude each other. */
export function disagreement(views: readonly NodeView[], newest: MemberList, settings: Settings): string | undefined {
  const { nodes, maxTtlMs } = settings;
  const other = views.find(({ connected, record }) => {
    const list = connected ? listOf(record.members) : undefined;
    return list !== undefined && list.deployment !== newest.deployment;
  });
  if (other !== undefined) {
    return (
      `${other.address} belongs to a different Redlock deployment. Correct the node list or, ` +
      "if that deployment is no longer used, delete the key holdfast:redlock:node on the server"
    );
  }
  if (newest.members.length !== nodes) {
    return `this deployment has ${newest.members.length} nodes (${addressesOf(newest)}), but this client is configured with ${nodes}`;
  }
  const voter = views.find((view) => isVoter(view, newest) && view.record.maxTtlMs !== maxTtlMs);
  if (voter === undefined) return undefined;
  return `this deployment has a maxTtlMs of ${voter.record.maxTtlMs}, but this client has ${maxTtlMs}. All clients must use the same value`;
}

function strangerProblem(view: NodeView, newest: MemberList): MembershipProblem {
  const { address } = view;
  if (isReplaced(view) && newest.members.some((member) => member.address === address)) {
    const message = `${address} still leads to a server that has been replaced`;
    return {
      tolerable: true,
      message: `${message}. This client treats that node as unavailable until it reaches the new one`,
    };
  }
  const successor = newest.members.find(({ formerAddress }) => formerAddress === address);
  if (successor !== undefined) {
    const message = `${address} was replaced by ${successor.address}. Update this client's node list`;
    return { tolerable: true, message: `${message}. Until then, it treats that node as unavailable` };
  }
  const message =
    `${address} is not one of the nodes of this deployment, which are ${addressesOf(newest)}. All clients must use the same ` +
    `nodes. If ${address} replaces one of them, name the old node in the option \`replaces\``;
  return { tolerable: false, message };
}

function addressesOf({ members }: MemberList): string {
  return members.map(({ address }) => address).join(", ");
}
