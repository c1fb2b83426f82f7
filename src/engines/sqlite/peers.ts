/** Tracks the connections to a lock file, detects crashed ones and removes their files. */
import { SOCKET_SUFFIX } from "../../platform/local-socket.ts";
import type { Clock } from "../../runtime/clock.ts";
import { PRESENCE_SUFFIX, type OwnPresence, type PresenceFolder } from "./presence.ts";
import type { ProcessGroup } from "../../platform/process-group.ts";
import type { Statements } from "./statements.ts";
import type { Address } from "./wakeups.ts";

/** A row of the table `connection`. */
export interface Peer {
  readonly id: number;
  readonly boot: string;
  readonly presence: string | null;
  readonly presenceInode: string | null;
  readonly socket: string | null;
  readonly guardPid: number | null;
  readonly guardStarted: string | null;
  readonly pidSpace: string | null;
  readonly crashed: number;
  readonly openedWallMs: number;
}

const MAX_KNOWN = 1_024;
const MAX_PROBES = 16;
const MAX_LEFTOVERS = 100;
const WEEK_MS = 7 * 24 * 60 * 60 * 1_000;
const ID_BYTES = 6;

/** All methods but `suspect` work inside a write transaction. */
export class Peers {
  /** The unique id of this connection. */
  readonly self: number;
  readonly bootId: string;
  readonly #clock: Clock;
  readonly #folder: PresenceFolder;
  readonly #statements: Statements;
  readonly #afterCommit: (run: () => void) => void;
  readonly #known = new Map<number, Peer>();
  readonly #suspects = new Set<number>();

  constructor(
    bootId: string,
    clock: Clock,
    folder: PresenceFolder,
    statements: Statements,
    afterCommit: (run: () => void) => void,
  ) {
    this.#afterCommit = afterCommit;
    this.self = Buffer.from(clock.randomBytes(ID_BYTES)).readUIntBE(0, ID_BYTES);
    this.bootId = bootId;
    this.#clock = clock;
    this.#folder = folder;
    this.#statements = statements;
  }

  /** Adds this connection's row. */
  register(
    presence: OwnPresence,
    socket: string | null,
    guarded: ProcessGroup | undefined,
    holdersLiveOn: boolean,
  ): void {
    this.#statements
      .get("register-connection")
      .run(
        this.self,
        this.bootId,
        presence.name,
        presence.inode,
        socket,
        guarded?.pid ?? null,
        guarded?.startedAt ?? null,
        guarded?.pidSpace ?? null,
        Number(holdersLiveOn),
        Math.floor(this.#clock.wallMs()),
      );
  }

  /** Closes this connection's row. Locks that it still holds remain until their leases expire. */
  unregister(): void {
    this.#statements.get("close-connection").run(this.self);
    this.#prune();
  }

  get(id: number): Peer | undefined {
    const known = this.#known.get(id);
    if (known !== undefined) return known;
    const peer = this.#statements.get("connection").get(id) as Peer | undefined;
    if (peer === undefined) return undefined;
    if (this.#known.size >= MAX_KNOWN) this.#known.clear();
    this.#known.set(id, peer);
    return peer;
  }

  address(id: number): Address {
    return { peer: id, socket: this.get(id)?.socket ?? null };
  }

  /** Makes the next transaction check whether the connection's process has crashed. */
  suspect(id: number): void {
    if (id !== this.self) this.#suspects.add(id);
  }

  /** Probes the suspected connections and marks those that have crashed. */
  probeSuspects(): void {
    if (this.#suspects.size === 0) return;
    for (const id of this.#suspects) this.#probe(id);
    this.#suspects.clear();
  }

  #probe(id: number): void {
    const peer = this.get(id);
    // The boot id is irrelevant: processes that can share a SQLite file also see each other's file locks.
    if (peer === undefined || peer.presence === null) return;
    if (this.#folder.probe(peer.presence, peer.presenceInode ?? "") !== "crashed") return;
    this.#statements.get("mark-crashed").run(id);
    // The unlocked presence file is the only proof of the crash until the mark is committed.
    this.#afterCommit(() => {
      for (const name of [peer.presence, peer.socket]) if (name !== null) this.#folder.remove(name);
    });
  }

  /** Removes a bounded number of crashed processes' rows and files. Later connections continue. */
  sweep(): void {
    const files = this.#folder.list([PRESENCE_SUFFIX, SOCKET_SUFFIX]);
    const registered = this.#statements.get("registered-file");
    // This precedes the probes, whose files must stay until the commit.
    for (const name of files.slice(0, MAX_LEFTOVERS)) {
      if (registered.get(name, name) === undefined) this.#folder.removeUnregistered(name);
    }
    // A restored backup lists connections that have closed since. Their files are gone, so probing them proves nothing.
    const existing = new Set(files);
    const open = this.#statements.get("open-connections").all(this.self) as { id: number; presence: string }[];
    for (const { id } of open.filter(({ presence }) => existing.has(presence)).slice(0, MAX_PROBES)) this.#probe(id);
    this.#prune();
  }

  #prune(): void {
    this.#statements.get("prune-connections").run(this.bootId, Math.floor(this.#clock.wallMs() - WEEK_MS));
  }
}
