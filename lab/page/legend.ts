/** The legend, limited to the symbols that appear in the pictures. */
import type { Spans } from "./spans.ts";
import type { Texts } from "./texts/index.ts";

export function legendOf(seen: readonly Spans[], canDrag: boolean, { labels }: Texts): string {
  const signs: readonly [shown: boolean, shapes: string, words: string][] = [
    [true, `<path class="wait line-A" d="M3 9H33"/>`, labels.waits],
    [true, `<rect class="fill-A" width="34" height="16" y="1" rx="3"/>`, labels.holdsLock],
    [
      seen.some(({ holds }) => holds.some(({ agreedMs, toMs }) => agreedMs < toMs)),
      `<rect class="belief line-A" x="1" width="32" height="14" y="2"/>`,
      labels.believesLock,
    ],
    [
      seen.some(({ withheld }) => withheld.length > 0),
      `<rect class="withheld" width="34" height="7" y="5"/>`,
      labels.withheld,
    ],
    [true, `<path class="message line-A" d="M6 5v8m11 -8v8m11 -8v8"/>`, labels.message],
    [
      canDrag,
      `<g class="handle"><path class="pause" d="M4 15V9H24"/><circle cx="24" cy="9" r="5.5"/></g>`,
      labels.drag,
    ],
    [
      seen.some(({ holds }) => holds.some(({ token }) => token !== undefined)),
      `<rect class="fill-A" width="34" height="18" rx="3"/><rect class="ticket" x="8" y="1.5" width="18" height="15" rx="3"/><text class="ticket-text ink-A middle" x="17" y="13.5">1</text>`,
      labels.token,
    ],
  ];
  return signs
    .filter(([shown]) => shown)
    .map(([, shapes, words]) => `<li><svg width="34" height="18" aria-hidden="true">${shapes}</svg>${words}</li>`)
    .join("");
}
