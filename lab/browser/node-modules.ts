/** Browser replacements for the Node.js modules that the simulation uses. */
import { sha1 } from "@noble/hashes/legacy.js";
import { sha256 } from "@noble/hashes/sha2.js";

export function createHash(name: "sha1" | "sha256"): { update(text: string): { digest(encoding: "hex"): string } } {
  const hash = { sha1, sha256 }[name];
  return {
    update: (text) => ({ digest: (encoding) => Buffer.from(hash(new TextEncoder().encode(text))).toString(encoding) }),
  };
}

/** `node:timers/promises`. */
export function setImmediate(): Promise<void> {
  return new Promise((resolve) => void globalThis.setImmediate(resolve));
}

export const isNativeError = (value: unknown): boolean => value instanceof Error;
export const hostname = (): string => "browser";

/** Only reentrant locks need async context, and the laboratory has none. */
export class AsyncLocalStorage {
  getStore(): undefined {}
  disable(): void {}
}

export class AsyncResource {
  runInAsyncScope<T>(run: () => T): T {
    return run();
  }
}

/** Diagnostics channels have no subscribers here. */
export const channel = (): { hasSubscribers: false; publish(): void } => ({ hasSubscribers: false, publish() {} });
export const tracingChannel = channel;
