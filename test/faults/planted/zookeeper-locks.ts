/** Two naive ZooKeeper locks, each with a common mistake. */
import { ZooKeeper, ZooKeeperError } from "../../../src/clients/zookeeper/index.ts";
import type { Doors, PlantedLock } from "./lock.ts";

const SESSION_MS = 1_000;

abstract class ZooKeeperLock implements PlantedLock {
  protected readonly client: ZooKeeper;
  protected readonly owner: string;

  constructor(client: ZooKeeper, owner: string) {
    this.client = client;
    this.owner = owner;
  }

  abstract acquire(): Promise<undefined>;
  abstract release(): Promise<void>;

  die(): void {
    void this.client.close(); // ends the session without waiting for its timeout
  }

  async close(): Promise<void> {
    await this.client.close();
  }
}

/**
 * All clients race to create one node, and the losers watch it. A deletion between an event and the next watch is
 * missed, because the client does not check again.
 */
export class Herd extends ZooKeeperLock {
  readonly #doors: Doors;

  private constructor(client: ZooKeeper, owner: string, doors: Doors) {
    super(client, owner);
    this.#doors = doors;
  }

  static async connect(address: string, owner: string, doors: Doors): Promise<Herd> {
    return new Herd(await ZooKeeper.connect(address, { sessionTimeoutMs: SESSION_MS }), owner, doors);
  }

  async acquire(): Promise<undefined> {
    while (!(await this.#create())) {
      await this.#doors.pass(`${this.owner} was too late`);
      await new Promise<void>((resolve, reject) => {
        // The response would show that the node has already been deleted.
        this.client.exists("/herd", { watch: ({ type }) => type === "deleted" && resolve() }).catch(reject);
      });
      await this.#doors.pass(`${this.owner} is awake`);
    }
  }

  async release(): Promise<void> {
    await this.client.delete("/herd");
  }

  async #create(): Promise<boolean> {
    try {
      await this.client.create("/herd", this.owner, { mode: "ephemeral" });
      return true;
    } catch (error) {
      if (error instanceof ZooKeeperError && error.code === "NODE_EXISTS") return false;
      throw error;
    }
  }
}

/**
 * A queue of sequential nodes, each watching its predecessor. A client assumes that it holds the lock when that node is
 * deleted, although the node may have belonged to a crashed waiter.
 */
export class TrustsItsPredecessor extends ZooKeeperLock {
  #path = "";

  static async connect(address: string, owner: string): Promise<TrustsItsPredecessor> {
    const client = await ZooKeeper.connect(address, { sessionTimeoutMs: SESSION_MS });
    await client.create("/queue").catch(() => {});
    return new TrustsItsPredecessor(client, owner);
  }

  async acquire(): Promise<undefined> {
    this.#path = (await this.client.create("/queue/n-", this.owner, { mode: "ephemeral-sequential" })).path;
    const { children } = await this.client.getChildren("/queue");
    const before = children.sort()[children.indexOf(this.#path.slice("/queue/".length)) - 1];
    if (before === undefined) return;
    await new Promise<void>((resolve, reject) => {
      const watching = this.client.exists(`/queue/${before}`, { watch: ({ type }) => type === "deleted" && resolve() });
      watching.then((stat) => stat === null && resolve(), reject);
    });
  }

  async release(): Promise<void> {
    await this.client.delete(this.#path);
  }
}
