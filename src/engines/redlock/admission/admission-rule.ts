/**
 * Which servers may vote, as a pure function: the next step towards a deployment in which all of them do.
 *
 * A server that was restarted may have forgotten votes and counters, and a server that takes the position of another
 * one never had them. Either gets its vote only after every lease that the lost votes may have been part of has ended,
 * with counters that are as high as those of a majority of the others. See internals/design/redlock.md.
 */
import { firstList, listOf, type Member, type MemberList, textOf, withMember } from "../membership/members.ts";
import { disagreement, duplicateServer, membershipOf } from "../membership/membership-check.ts";
import { isReplaced, isVoter, type NodeView, positionsOf } from "../membership/node-view.ts";
import { quarantineMs, type Settings } from "../options.ts";

export const REPLACE_DEAD_NODE =
  "If a node is permanently lost, start an empty server at its address; locks are granted again after one quarantine";

export interface Situation {
  readonly settings: Settings;
  /** True during the first check, which is the only one that `bootstrap` applies to. */
  readonly isConnecting: boolean;
  /** The nodes whose connections were replaced recently enough to show where their addresses lead. */
  readonly reconnected: readonly number[];
  /** This client has seen a majority that could vote. */
  readonly sawVotes: boolean;
}

/** Nodes are named by their index among the servers of this client. */
export type Step =
  | { readonly kind: "none" }
  /** These get an id. */
  | { readonly kind: "identify"; readonly nodes: readonly number[] }
  /** These were restarted with durable data: they keep their vote. */
  | { readonly kind: "keep-vote"; readonly nodes: readonly number[] }
  /** These get a newer list of members. */
  | { readonly kind: "write-list"; readonly nodes: readonly number[]; readonly members: string }
  /** Each of these may vote after its quarantine, with the counters of a majority of `sources`. */
  | { readonly kind: "admit"; readonly nodes: readonly number[]; readonly sources: readonly number[] }
  /** Fewer than a majority may vote. All nodes get their votes together, once `waitMs` have passed. */
  | { readonly kind: "start"; readonly members: string; readonly waitMs: number }
  /** These addresses may now lead to other servers and need a new connection. */
  | { readonly kind: "reconnect"; readonly nodes: readonly number[] }
  /** Nothing can be done from here. */
  | { readonly kind: "stuck"; readonly why: string };

/** Returns the next step for the servers that may not vote. */
export function nextStep(servers: readonly NodeView[], situation: Situation): Step {
  const { settings, isConnecting, reconnected, sawVotes } = situation;
  const { newest, views, isMixed, foreign } = membershipOf(servers, settings);
  const duplicate = duplicateServer(servers);
  if (!isConnecting && (isMixed || duplicate !== undefined)) {
    // Former servers may still be running, and they may be the majority, so any of the connections can be the stale
    // one.
    const suspects = nodesOf(servers, ({ connected }, node) => connected && !reconnected.includes(node));
    if (suspects.length > 0) return { kind: "reconnect", nodes: suspects };
  }
  // A node list that has never worked is probably a mistake, so its client changes nothing.
  const mistake = duplicate ?? (isConnecting ? foreign.find(({ tolerable }) => !tolerable)?.message : undefined);
  const disagrees = mistake ?? (newest && disagreement(views, newest, settings));
  if (disagrees !== undefined) return { kind: "stuck", why: disagrees };
  const bootstrap = settings.bootstrap && isConnecting;
  const voters = nodesOf(views, (view) => isVoter(view, newest));
  const fill = bootstrap && voters.length < settings.quorum;
  const positions = newest === undefined ? [...views.keys()] : positionsOf(views, newest, settings.replaces, fill);
  const waiting = nodesOf(views, (view, node) => view.connected && positions[node] !== -1 && !voters.includes(node));
  const among = (nodes: readonly number[], wanted: (view: NodeView) => boolean): number[] =>
    nodesOf(views, (view, node) => nodes.includes(node) && wanted(view));

  const isListed = (wanted: Partial<Member>): boolean =>
    newest?.members.some(({ id, address }) => id === wanted.id || address === wanted.address) ?? false;
  const moved = nodesOf(views, (view, node) => {
    const isFormer = view.connected && positions[node] === -1 && isReplaced(view);
    return isFormer && isListed({ address: view.address }) && !reconnected.includes(node);
  });
  if (moved.length > 0) return { kind: "reconnect", nodes: moved };
  const durable = among(waiting, ({ record }) => {
    return settings.durableNodes && record.key !== "" && isListed({ id: record.id });
  });
  if (durable.length > 0) return { kind: "keep-vote", nodes: durable };
  const unidentified = among(waiting, ({ run, record }) => record.run !== run || (sawVotes && !record.locksMayExist));
  if (unidentified.length > 0) return { kind: "identify", nodes: unidentified };

  const behind = newest === undefined ? [] : nodesOf(views, (view) => isBehind(view, newest));
  if (newest !== undefined && behind.length > 0) return { kind: "write-list", nodes: behind, members: textOf(newest) };
  if (newest === undefined || voters.length < settings.quorum) {
    if (foreign[0] !== undefined) return { kind: "stuck", why: foreign[0].message };
    return start(views, positions, voters, newest, settings, bootstrap);
  }
  if (waiting.length === 0) return { kind: "none" };
  const listed = withServers(newest, views, positions);
  if (listed !== newest) return { kind: "write-list", nodes: voters, members: textOf(listed) };
  return { kind: "admit", nodes: waiting, sources: voters };
}

/**
 * While fewer than a majority may vote, no lock can be granted or renewed, provided that the missing servers are gone.
 * A replaced server may still vote for clients that know it, so the voting nodes receive the new list before the
 * quarantine begins.
 */
function start(
  views: readonly NodeView[],
  positions: readonly number[],
  voters: readonly number[],
  newest: MemberList | undefined,
  settings: Settings,
  bootstrap: boolean,
): Step {
  const missing = newest?.members.filter((_, position) => !positions.includes(position));
  const unreachable = (missing ?? views.filter(({ connected }) => !connected)).map(({ address }) => address);
  if (unreachable.length > 0) {
    const why = `fewer than ${settings.quorum} of ${settings.nodes} nodes may vote, and ${unreachable.join(", ")} cannot be reached`;
    return { kind: "stuck", why: `${why}. All nodes must be reachable to start the deployment. ${REPLACE_DEAD_NODE}` };
  }
  const servers = views.map(({ address, record }) => ({ address, id: record.id }));
  const members = newest === undefined ? firstList(servers) : withServers(newest, views, positions);
  if (newest !== undefined && members !== newest) {
    const replaced = views.filter(({ address, record }, node) => {
      const member = newest.members[positions[node] ?? -1];
      return member?.address !== address && member?.id !== record.id && member?.id !== record.formerId;
    });
    if (replaced.length >= settings.quorum && !bootstrap) {
      const why = `${replaced.length} of ${settings.nodes} nodes would be replaced at once, and the remaining nodes are not a majority`;
      return { kind: "stuck", why: `${why}. If the former nodes are stopped, connect once with bootstrap: true` };
    }
    if (voters.length > 0) return { kind: "write-list", nodes: voters, members: textOf(members) };
  }
  const isNew = views.every(({ record }) => !record.locksMayExist);
  const atOnce = (isNew && (bootstrap || settings.durableNodes)) || views.every(({ record }) => record.isIntact);
  return { kind: "start", members: textOf(members), waitMs: atOnce ? 0 : quarantineMs(settings) };
}

/** The list with the servers that are at its positions now; the same object when it has them already. */
function withServers(list: MemberList, views: readonly NodeView[], positions: readonly number[]): MemberList {
  let result = list;
  for (const [node, { address, record }] of views.entries()) {
    const position = positions[node] ?? -1;
    if (position !== -1 && list.members[position]?.id !== record.id)
      result = withMember(result, position, record.id, address);
  }
  return result;
}

/** Whether the server may vote under an older list. The newest list may exclude it. */
function isBehind({ connected, run, record }: NodeView, newest: MemberList): boolean {
  const hasVote = connected && record.key !== "" && record.run === run;
  return hasVote && record.members !== textOf(newest) && listOf(record.members)?.deployment === newest.deployment;
}

function nodesOf(views: readonly NodeView[], wanted: (view: NodeView, node: number) => boolean): number[] {
  return views.flatMap((view, node) => (wanted(view, node) ? [node] : []));
}
