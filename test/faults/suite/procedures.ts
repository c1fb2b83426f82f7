/** Procedures that apply to several engines. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Procedure } from "./deployment.ts";
import type { Dice } from "./dice.ts";
import type { FallibleServer } from "./server-faults.ts";

/** Long enough for two generations of the workloads' names. */
export const STEADY_MS = 12_000;

/** How long a switchover or rotation refuses clients: longer than a waiter's keep-alive, and well within a default lease. */
export function refusalMs(dice: Dice): number {
  return dice.between(4_000, 7_000);
}

export function restart(server: () => Pick<FallibleServer, "restart">): Procedure {
  return { name: "restarts with data", run: () => server().restart() };
}

/** One server of a group that tolerates its loss is down, and the clients must work without it. */
export function oneDown(name: string, choose: (dice: Dice) => Promise<FallibleServer> | FallibleServer): Procedure {
  return {
    name,
    async run(stage) {
      const server = await choose(stage.dice);
      await server.kill();
      await stage.steady(STEADY_MS);
      await server.restart();
    },
  };
}

/**
 * A rotation in which the server stops accepting the clients' password, and closes their connections, some seconds before
 * the two agree again. A client with a URL cannot change its password, so the server returns to the former one.
 */
export function passwordRotation(
  setAccepted: (isAccepted: boolean) => Promise<unknown>,
  disconnect: () => Promise<unknown>,
): Procedure {
  return {
    name: "password rotations",
    async run({ dice }) {
      await setAccepted(false);
      await disconnect();
      await sleep(refusalMs(dice));
      await setAccepted(true);
    },
  };
}
