/** Takes over a lock that another process has handed over. */
import { instant, sleep } from "../../runtime/clock.ts";
import type { Grant, RequestSpec } from "../contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { remainingMs } from "../contract/lease.ts";
import type { LeaseConnection } from "./lease-connection.ts";
import { LeaseGrant } from "./lease-grant.ts";
import { leaseRequestOf } from "./pending-request.ts";

const TRIES = 4;
const PAUSE_MS = 50;

export async function takeOver(connection: LeaseConnection, spec: RequestSpec, token: bigint): Promise<Grant | null> {
  const { store, clock, releases } = connection;
  const request = leaseRequestOf(spec, clock);
  let failure: unknown = new EngineUnavailableError(`the engine answers too slowly for a ttlMs of ${spec.ttlMs}`);
  for (let tries = 0; tries < TRIES; tries++) {
    const sentAt = instant(clock);
    try {
      const answer = await store.takeOver?.(request, token);
      if (answer?.state !== "held") return null;
      const lease = { from: answer.from ?? sentAt, ttlMs: answer.ttlMs };
      const isFresh = remainingMs(lease, instant(clock)) >= spec.graceMs + spec.ttlMs / 3;
      if (isFresh) return new LeaseGrant(connection, request, answer.token, lease);
    } catch (error) {
      failure = error;
      if (!(error instanceof EngineUnavailableError)) break;
      // Its reply may be what got lost; asking again with the same request id is harmless.
      await sleep(clock, PAUSE_MS * 2 ** tries);
    }
  }
  const { name, requestId } = request;
  void releases.release(() => store.withdraw(name, requestId), clock.monotonicMs() + spec.ttlMs);
  throw failure;
}
