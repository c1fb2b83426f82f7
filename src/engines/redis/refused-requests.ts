/**
 * Requests that the recovery marker has refused, and the later ones for their names. When the marker is open, they are
 * sent in the order of their calls.
 */
import type { Answer } from "../../core/contract/lease-store.ts";

type Send = () => Promise<Answer>;

interface Waiting {
  readonly send: () => void;
  readonly fail: (error: unknown) => void;
}

/** The requests for one name. Refusals can still arrive after the first of the `later` ones has been made. */
interface Line {
  readonly refused: Waiting[];
  readonly later: Waiting[];
}

export class RefusedRequests {
  readonly #lines = new Map<string, Line>();

  has(name: string): boolean {
    return this.#lines.has(name);
  }

  /**
   * Adds a refused request. For a name's first one, `untilOpen` must resolve when the marker is open and all requests
   * made so far have their answers. If it rejects, all requests for the name fail.
   */
  add(name: string, send: Send, untilOpen: () => Promise<unknown>): Promise<Answer> {
    const line = this.#lines.get(name) ?? this.#startLine(name, untilOpen());
    return waitIn(line.refused, send);
  }

  /** Adds a new request. Undefined if none waits for this name, so that it can be sent now. */
  follow(name: string, send: Send): Promise<Answer> | undefined {
    const line = this.#lines.get(name);
    return line && waitIn(line.later, send);
  }

  #startLine(name: string, opened: Promise<unknown>): Line {
    const line: Line = { refused: [], later: [] };
    const takeAll = (): Waiting[] => {
      this.#lines.delete(name);
      return [...line.refused, ...line.later];
    };
    this.#lines.set(name, line);
    opened.then(
      () => takeAll().forEach(({ send }) => send()),
      (error: unknown) => takeAll().forEach(({ fail }) => fail(error)),
    );
    return line;
  }
}

function waitIn(list: Waiting[], send: Send): Promise<Answer> {
  return new Promise((resolve, reject) => list.push({ send: () => resolve(send()), fail: reject }));
}
