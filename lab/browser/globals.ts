/** Browser replacements for Node's globals, which the bundler injects. */
import { Buffer } from "buffer/";
import * as nodeModules from "./node-modules.ts";

const waiting: (() => void)[] = [];
const turns = new MessageChannel();
// Node's own type has no `onmessage`.
(turns.port1 as unknown as { onmessage: () => void }).onmessage = () => waiting.shift()?.();

/** Runs `work` after all pending tasks, in order. `setTimeout` would take milliseconds each time. */
function setImmediate(work: () => void): void {
  waiting.push(work);
  turns.port2.postMessage(undefined);
}
Object.assign(globalThis, { setImmediate });

type ToText = (this: Buffer, encoding?: string, start?: number, end?: number) => string;
const toText: ToText = Reflect.get(Buffer.prototype, "toString");
/** The package does not support base64url. */
const toTextOrUrl: ToText = function (encoding, start, end) {
  if (encoding !== "base64url") return toText.call(this, encoding, start, end);
  return toText.call(this, "base64", start, end).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
};
Object.assign(Buffer.prototype, { toString: toTextOrUrl });

const process = {
  env: {},
  pid: 1,
  versions: {},
  getBuiltinModule: (): typeof nodeModules => nodeModules,
  hrtime: (): [number, number] => [0, 0],
  emitWarning: (): void => {},
  getActiveResourcesInfo: (): string[] => waiting.map(() => "Immediate"),
  nextTick: (work: () => void): void => queueMicrotask(work),
};

export { Buffer, process };
