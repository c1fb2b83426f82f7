/** Checks that the configured servers belong to one deployment, and explains the fix if they do not. */
import { withListedAddresses } from "./aliases.ts";
import { listOf, type MemberList } from "./members.ts";
import { isReplaced, isVoter, newestList, type NodeView, positionsOf } from "./node-view.ts";
import type { Settings } from "../options.ts";

export interface MembershipProblem {
  /** If false, a new client refuses to connect. A running client treats the server as unavailable in either case. */
  readonly tolerable: boolean;
  readonly message: string;
  /** Whether the remaining servers are too few for a majority. */
  readonly preventsQuorum: boolean;
}

/** The servers of a client, from the point of view of the deployment that most of them belong to. */
export interface Membership {
  readonly newest: MemberList | undefined;
  /**
   * With the addresses of the list. A server of another deployment is disconnected, and one of an abandoned start has
   * no list.
   */
  readonly views: readonly NodeView[];
  /** Whether any server stores the list of another deployment, abandoned or not. */
  readonly isMixed: boolean;
  /** One for each server of another deployment. */
  readonly foreign: readonly Omit<MembershipProblem, "preventsQuorum">[];
}

export function membershipOf(servers: readonly NodeView[], { quorum }: Settings): Membership {
  const newest = newestList(servers);
  const otherLists = servers.map(({ connected, record }) => {
    const list = connected ? listOf(record.members) : undefined;
    return list?.deployment === newest?.deployment ? undefined : list;
  });
  const voters = servers.filter((view, node) => otherLists[node] === undefined && isVoter(view, newest));
  // Its client lost a race to start the same servers, so the list can never have a majority.
  const isAbandoned = ({ members }: MemberList): boolean =>
    members.length === servers.length &&
    members.filter(({ id }) => voters.some(({ record }) => record.id === id)).length >= quorum;
  const views = servers.map((view, node) => {
    const list = otherLists[node];
    if (list === undefined) return view;
    if (isAbandoned(list)) return { ...view, record: { ...view.record, members: "", key: "" } };
    return { ...view, connected: false };
  });
  const foreign = servers.flatMap((view, node) => {
    const list = otherLists[node];
    return list === undefined || isAbandoned(list) ? [] : [foreignProblem(view, list, newest, quorum)];
  });
  const isMixed = otherLists.some((list) => list !== undefined);
  return { newest, views: withListedAddresses(views, newest), isMixed, foreign };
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
  const duplicate = duplicateServer(servers);
  if (duplicate !== undefined) return { tolerable: false, message: duplicate, preventsQuorum: true };
  const { newest, views, foreign } = membershipOf(servers, settings);
  if (newest === undefined || !settings.restartGuard) return undefined;
  const general = disagreement(views, newest, settings);
  if (general !== undefined) {
    // A tolerable server may only be one whose record this client has not read again yet.
    const message = foreign.find(({ tolerable }) => !tolerable)?.message ?? general;
    return { tolerable: false, message, preventsQuorum: true };
  }
  const positions = positionsOf(views, newest, settings.replaces);
  const strangers = views.filter(({ connected }, node) => connected && positions[node] === -1);
  const problems = [...foreign, ...strangers.map((view) => strangerProblem(view, newest))];
  const worst = problems.find(({ tolerable }) => !tolerable) ?? problems[0];
  return worst && { ...worst, preventsQuorum: settings.nodes - problems.length < settings.quorum };
}

/** Clients that disagree about these would not exclude each other. */
export function disagreement(views: readonly NodeView[], newest: MemberList, settings: Settings): string | undefined {
  const { nodes, maxTtlMs } = settings;
  if (newest.members.length !== nodes) {
    return `this deployment has ${newest.members.length} nodes (${addressesOf(newest)}), but this client is configured with ${nodes}`;
  }
  const voter = views.find((view) => isVoter(view, newest) && view.record.maxTtlMs !== maxTtlMs);
  if (voter === undefined) return undefined;
  return `this deployment has a maxTtlMs of ${voter.record.maxTtlMs}, but this client has ${maxTtlMs}. All clients must use the same value`;
}

function foreignProblem(
  view: NodeView,
  list: MemberList,
  newest: MemberList | undefined,
  quorum: number,
): Omit<MembershipProblem, "preventsQuorum"> {
  const message =
    `${view.address} belongs to a different Redlock deployment. Correct the node list or, ` +
    "if that deployment is no longer used, delete the key holdfast:redlock:node on the server";
  // Lists that share a majority of their addresses are the same deployment before and after it lost its data.
  const shared = list.members.filter(({ address }) => newest?.members.some((each) => each.address === address));
  return { tolerable: shared.length >= quorum, message };
}

function strangerProblem(view: NodeView, newest: MemberList): Omit<MembershipProblem, "preventsQuorum"> {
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
