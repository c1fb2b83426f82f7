/** The credentials of a session, which are sent first on each connection. The server responds in order. */
import { serverError, type ZooKeeperError } from "./errors.ts";
import { packet } from "./frames.ts";
import { OpCode, Xid } from "./protocol.ts";

/** For scheme "digest": `user:password` in UTF-8. */
export interface Credential {
  readonly scheme: string;
  readonly secret: Uint8Array;
}

interface Item extends Credential {
  /** Settles with the first response. */
  readonly accepted: PromiseWithResolvers<void>;
  /** The session requires it, because it is an initial credential or a server has accepted it. */
  isRequired: boolean;
}

export class Credentials {
  /** Resolves when a server has accepted the initial credentials. */
  readonly accepted: Promise<unknown>;
  #items: Item[] = [];
  /** Sent on this connection and awaiting a response. */
  #inFlight: Item[] = [];

  constructor(initial: readonly Credential[]) {
    this.accepted = Promise.all(initial.map((credential) => this.#add(credential, true).accepted.promise));
    this.accepted.catch(() => {}); // awaited by `Session.start`
  }

  get size(): number {
    return this.#items.length;
  }

  /** Passes the packet to `send` if there is a connection. Otherwise it is sent on the next one. */
  add(credential: Credential, send: ((bytes: Buffer) => void) | undefined): Promise<void> {
    const item = this.#add(credential, false);
    if (send !== undefined) {
      this.#inFlight.push(item);
      send(authPacket(item));
    }
    return item.accepted.promise;
  }

  /** The first packets of a new connection. */
  packets(): Buffer[] {
    this.#inFlight = [...this.#items];
    return this.#items.map(authPacket);
  }

  /**
   * Handles the response to the oldest pending credential. A rejected credential is removed and its caller receives the
   * error, which is also returned if the session requires the credential.
   */
  answer(errorCode: number): ZooKeeperError | undefined {
    const item = this.#inFlight.shift();
    if (item === undefined) return undefined;
    if (errorCode === 0) {
      item.isRequired = true;
      item.accepted.resolve();
      return undefined;
    }
    const error = serverError(errorCode, `authentication with scheme ${JSON.stringify(item.scheme)}`, undefined);
    this.#items = this.#items.filter((other) => other !== item);
    item.accepted.reject(error);
    return item.isRequired ? error : undefined;
  }

  /** Called when the session ends. */
  failAll(error: ZooKeeperError): void {
    for (const item of this.#items) item.accepted.reject(error);
    this.#items = [];
    this.#inFlight = [];
  }

  #add(credential: Credential, isRequired: boolean): Item {
    const item: Item = { ...credential, accepted: Promise.withResolvers(), isRequired };
    this.#items.push(item);
    return item;
  }
}

function authPacket({ scheme, secret }: Credential): Buffer {
  return packet((writer) => writer.int32(Xid.auth).int32(OpCode.auth).int32(0).string(scheme).buffer(secret));
}
