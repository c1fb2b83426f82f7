/**
 * A model of replacing Redlock nodes while clients with the old and the new node list lock the same name. Each position
 * has an original server and a possible replacement. Member lists are written to the nodes in any order, and a write
 * may stay incomplete.
 *
 * Invariant: no two requests hold the lock at once.
 */
import type { Emit, Model } from "./explorer.ts";

export interface MemberOptions {
  readonly nodes: number;
  /** Positions whose servers are replaced. */
  readonly replaced: readonly number[];
  /** For each request, the positions at which its client knows the replacement instead of the original server. */
  readonly clients: readonly (readonly number[])[];
  /** False injects a bug: servers vote regardless of the client's list. */
  readonly listChecked?: boolean;
  /**
   * When the new server may vote. "right": a majority has had the new list since before every current lease. Injected
   * bugs: "one", where a single node suffices, and "at-once", which does not wait for leases.
   */
  readonly admission?: "right" | "one" | "at-once";
}

const IDLE = 0;
const ASKING = 1;
const HOLDING = 2;
const OVER = 3;
const PHASES = ["idle", "asking", "holding", "over"];

const KINDS = [
  "request R begins with list L",
  "request R is granted",
  "request R ends",
  "request R asks server S, the reply is lost",
  "request R asks server S",
  "request R renews with list L",
  "the vote of request R is taken off server S",
  "server S is told of the new server at position L",
  "the wait for the new server at position L begins",
  "the new server at position L may vote",
];
const [BEGINS, GRANTED, ENDS, ASK_LOST, ASKS, RENEWS, TAKEN_OFF, TOLD, WAITS, ADMITTED] = [
  0, 1, 2, 3, 4, 5, 6, 7, 8, 9,
];

const REQUEST = 4;
const PHASE = 0;
const LIST = 1; // bit set of positions with the new server
const ASKED = 2; // bit set of positions whose servers have applied the request
const VOTES = 3; // bit set of positions from which votes arrived
const SERVER = 3;
const OWNER = 0;
const MAY_VOTE = 1;
const KNOWN = 2; // its list
const POSITION = 2;
const WAITING = 0;
const AWAITED = 1; // bit set of requests whose leases may depend on a vote of the former server

export class MemberModel implements Model {
  readonly size: number;
  readonly #options: Required<MemberOptions>;
  readonly #quorum: number;
  readonly #serversAt: number;
  readonly #positionsAt: number;

  constructor(options: MemberOptions) {
    this.#options = { listChecked: true, admission: "right", ...options };
    this.#quorum = Math.floor(options.nodes / 2) + 1;
    this.#serversAt = options.clients.length * REQUEST;
    this.#positionsAt = this.#serversAt + 2 * options.nodes * SERVER;
    this.size = this.#positionsAt + options.nodes * POSITION;
  }

  initial(): Uint8Array {
    const state = new Uint8Array(this.size);
    for (let server = 0; server < this.#options.nodes; server++) state[this.#server(server) + MAY_VOTE] = 1;
    return state;
  }

  steps(state: Uint8Array, emit: Emit): void {
    for (const request of this.#options.clients.keys()) this.#requestSteps(state, request, emit);
    for (let server = 0; server < 2 * this.#options.nodes; server++) this.#serverSteps(state, server, emit);
    for (const position of this.#options.replaced) this.#positionSteps(state, position, emit);
  }

  #requestSteps(state: Uint8Array, request: number, emit: Emit): void {
    const at = request * REQUEST;
    const phase = byte(state, at + PHASE);
    if (phase === IDLE) {
      for (const list of this.#listsKnownTo(state, request)) {
        const next = state.slice();
        next[at + PHASE] = ASKING;
        next[at + LIST] = list;
        emit(next, code(BEGINS, request, 0, list));
      }
    }
    if (phase === ASKING) {
      for (const server of this.#serversOf(request)) this.#ask(state, request, server, emit);
      if (bits(byte(state, at + VOTES)) >= this.#quorum) {
        const next = state.slice();
        next[at + PHASE] = HOLDING;
        const isHeld = this.#options.clients.some((_, other) => byte(state, other * REQUEST + PHASE) === HOLDING);
        emit(next, code(GRANTED, request, 0, 0), isHeld ? "two holders" : undefined);
      }
    }
    if (phase === HOLDING) {
      for (const list of this.#listsKnownTo(state, request)) this.#renew(state, request, list, emit);
    }
    if (phase === ASKING || phase === HOLDING) {
      const next = state.slice();
      next.fill(0, at, at + REQUEST);
      next[at + PHASE] = OVER;
      emit(next, code(ENDS, request, 0, 0));
    }
  }

  #ask(state: Uint8Array, request: number, server: number, emit: Emit): void {
    const at = request * REQUEST;
    const position = 1 << (server % this.#options.nodes);
    if ((byte(state, at + ASKED) & position) !== 0) return;
    const next = state.slice();
    next[at + ASKED] = byte(next, at + ASKED) | position;
    const votes = this.#votesFor(state, request, server, byte(state, at + LIST));
    if (votes) next[this.#server(server) + OWNER] = request + 1;
    emit(next.slice(), code(ASK_LOST, request, server, 0));
    if (!votes) return;
    next[at + VOTES] = byte(next, at + VOTES) | position;
    emit(next, code(ASKS, request, server, 0));
  }

  /** A renewal also needs a majority. Afterwards the lease depends on these votes instead of the original ones. */
  #renew(state: Uint8Array, request: number, list: number, emit: Emit): void {
    const voters = this.#serversOf(request).filter((server) => this.#votesFor(state, request, server, list));
    if (voters.length < this.#quorum) return;
    const next = state.slice();
    for (const server of voters) next[this.#server(server) + OWNER] = request + 1;
    for (const position of this.#options.replaced) {
      const awaited = this.#position(position) + AWAITED;
      if ((list >> position) & 1) next[awaited] = byte(next, awaited) & ~(1 << request);
    }
    emit(next, code(RENEWS, request, 0, list));
  }

  #votesFor(state: Uint8Array, request: number, server: number, list: number): boolean {
    const at = this.#server(server);
    const owner = byte(state, at + OWNER);
    if (byte(state, at + MAY_VOTE) === 0 || (owner !== 0 && owner !== request + 1)) return false;
    return !this.#options.listChecked || (byte(state, at + KNOWN) === list && this.#isMember(server, list));
  }

  #serverSteps(state: Uint8Array, server: number, emit: Emit): void {
    const at = this.#server(server);
    const owner = byte(state, at + OWNER);
    if (owner !== 0 && byte(state, (owner - 1) * REQUEST + PHASE) === OVER) {
      const next = state.slice();
      next[at + OWNER] = 0;
      emit(next, code(TAKEN_OFF, owner - 1, server, 0));
    }
    if (byte(state, at + MAY_VOTE) === 0) return;
    for (const position of this.#options.replaced) {
      if ((byte(state, at + KNOWN) >> position) & 1) continue;
      const next = state.slice();
      next[at + KNOWN] = byte(next, at + KNOWN) | (1 << position);
      emit(next, code(TOLD, 0, server, position));
    }
  }

  #positionSteps(state: Uint8Array, position: number, emit: Emit): void {
    const { nodes, admission, clients } = this.#options;
    const at = this.#position(position);
    const server = this.#server(nodes + position);
    if (byte(state, server + MAY_VOTE) === 1) return;
    const voters = this.#voters(state);
    for (const list of new Set(voters.map((voter) => byte(state, this.#server(voter) + KNOWN)))) {
      const agrees = (voter: number): boolean =>
        byte(state, this.#server(voter) + KNOWN) === list && this.#isMember(voter, list);
      const needed = admission === "one" ? 1 : this.#quorum;
      if (!((list >> position) & 1) || voters.filter(agrees).length < needed) continue;
      const next = state.slice();
      if (byte(state, at + WAITING) === 0) {
        next[at + WAITING] = 1;
        for (const request of clients.keys()) {
          const phase = byte(state, request * REQUEST + PHASE);
          if (phase === ASKING || phase === HOLDING) next[at + AWAITED] = byte(next, at + AWAITED) | (1 << request);
        }
        emit(next, code(WAITS, 0, 0, position));
      } else if (admission === "at-once" || this.#hasQuarantineEnded(state, position)) {
        next[server + MAY_VOTE] = 1;
        next[server + KNOWN] = list;
        emit(next, code(ADMITTED, 0, 0, position));
      }
    }
  }

  #hasQuarantineEnded(state: Uint8Array, position: number): boolean {
    const awaited = byte(state, this.#position(position) + AWAITED);
    const isAwaited = (request: number): boolean => ((awaited >> request) & 1) === 1;
    return this.#options.clients.every(
      (_, request) => !isAwaited(request) || byte(state, request * REQUEST + PHASE) === OVER,
    );
  }

  #voters(state: Uint8Array): number[] {
    const servers = Array.from({ length: 2 * this.#options.nodes }, (_, server) => server);
    return servers.filter((server) => byte(state, this.#server(server) + MAY_VOTE) === 1);
  }

  #isMember(server: number, list: number): boolean {
    const { nodes } = this.#options;
    return ((list >> (server % nodes)) & 1) === (server >= nodes ? 1 : 0);
  }

  #serversOf(request: number): number[] {
    const { nodes, clients } = this.#options;
    return Array.from({ length: nodes }, (_, position) =>
      clients[request]?.includes(position) ? nodes + position : position,
    );
  }

  /** The servers' current lists, which may be out of date by the time they are used. */
  #listsKnownTo(state: Uint8Array, request: number): Set<number> {
    const voters = this.#serversOf(request).filter((server) => byte(state, this.#server(server) + MAY_VOTE) === 1);
    return new Set(voters.map((server) => byte(state, this.#server(server) + KNOWN)));
  }

  canonical(state: Uint8Array): Uint8Array {
    return state;
  }

  label(step: number): string {
    const text = KINDS[step >> 12] ?? "";
    const numbers = { R: (step >> 9) & 7, S: (step >> 5) & 15, L: step & 31 };
    return text.replace(/\b[RSL]\b/g, (letter) => String(numbers[letter as keyof typeof numbers]));
  }

  describe(state: Uint8Array): string {
    const servers = this.#voters(state).map((server) => {
      const at = this.#server(server);
      const owner = byte(state, at + OWNER);
      return `[${server}: ${owner === 0 ? "free" : `request ${owner - 1}`}, list ${byte(state, at + KNOWN)}]`;
    });
    const requests = this.#options.clients.map((_, request) => PHASES[byte(state, request * REQUEST + PHASE)]);
    return `${servers.join(" ")} (${requests.join(", ")})`;
  }

  #server(server: number): number {
    return this.#serversAt + server * SERVER;
  }

  #position(position: number): number {
    return this.#positionsAt + position * POSITION;
  }
}

function byte(state: Uint8Array, index: number): number {
  return state[index] as number;
}

function bits(set: number): number {
  let count = 0;
  for (let left = set; left > 0; left >>= 1) count += left & 1;
  return count;
}

function code(kind: number | undefined, request: number, server: number, list: number): number {
  return ((kind as number) << 12) | (request << 9) | (server << 5) | list;
}
