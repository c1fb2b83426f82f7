/** Takes over a lock that another process has handed over; see hand-over.ts. */
import { instant } from "../../runtime/clock.ts";
import type { RequestSpec } from "../../core/contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { remainingMs } from "../../core/contract/lease.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { type AcquisitionParts, textOf } from "./acquisition.ts";
import { AskedNodes } from "./asked-nodes.ts";
import { RedlockGrant } from "./grant.ts";
import { handedOverId, passOn, TRIES } from "./hand-over.ts";
import { releaseVotes } from "./release.ts";
import { nodeLeaseMs } from "./settings.ts";

export async function takeOver(
  parts: AcquisitionParts,
  spec: RequestSpec,
  before: bigint,
): Promise<RedlockGrant | null> {
  const { group, releases, channel } = parts;
  const { name, ttlMs } = spec;
  const requestId = `${channel}.${newRequestId(group.clock)}`;
  const client = textOf(spec);
  const leaseMs = nodeLeaseMs(ttlMs, group.settings);
  // Nobody else can have had a token since: the lock has not been free.
  const token = before + 1n;
  const askedNodes = new AskedNodes();
  const passing = { name, from: handedOverId(before), to: requestId, token, leaseMs, client, askedNodes };
  let isRefused = false;
  for (let tries = 0; tries < TRIES && !isRefused; tries++) {
    const { state, from, nodes: voters } = await passOn(group, passing);
    isRefused = state === "refused";
    const lease = { from, ttlMs };
    // This process may have been stopped, or the nodes slow: a lock that is over, or nearly so, is taken over once more.
    if (state !== "passed" || remainingMs(lease, instant(group.clock)) < spec.graceMs + ttlMs / 3) continue;
    const won = { name, requestId, client, ttlMs, leaseMs, lease, askedNodes, voters, token, contended: true };
    const grant = new RedlockGrant(parts, won);
    parts.add(grant);
    return grant;
  }
  const untilMs = group.clock.monotonicMs() + leaseMs;
  void releaseVotes(group, releases, { name, requestId, askedNodes, untilMs, wake: true, inParts: false });
  if (isRefused) return null;
  throw new EngineUnavailableError(
    `lock ${JSON.stringify(name)} could not be taken over: too few nodes answer in time`,
  );
}
