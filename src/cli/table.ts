/** Aligns rows of text, and narrows them to fit a terminal. */
import type { OutputStyle } from "./output.ts";

const BOLD = "\x1b[1m";
const PLAIN = "\x1b[0m";
const GAP = "  ";

export type Row = readonly string[];
/** The steps that narrow a table: a column and its minimum width, where 0 hides it. */
export type ShrinkOrder = readonly (readonly [title: string, minWidth: number])[];

/** The first row is the header. */
export function alignedLines(
  rows: readonly Row[],
  shrinkOrder: ShrinkOrder,
  { color, columns = Infinity }: OutputStyle,
): string[] {
  const [header = []] = rows;
  const widths = fittedWidths(rows, shrinkOrder, columns);
  return rows.map((row, at) => {
    const fitted = [...widths].map(([title, width]) => padded(cut(row[header.indexOf(title)] ?? "", width), width));
    const text = cut(fitted.join(GAP).trimEnd(), columns);
    return color && at === 0 ? BOLD + text + PLAIN : text;
  });
}

/** The width of each visible column, by title. */
function fittedWidths(rows: readonly Row[], shrinkOrder: ShrinkOrder, columns: number): Map<string, number> {
  const [header = []] = rows;
  const natural = (title: string): number =>
    rows.reduce((max, row) => Math.max(max, widthOf(row[header.indexOf(title)] ?? "")), 0);
  const widths = new Map(header.map((title) => [title, natural(title)]));
  const excess = (): number => [...widths.values()].reduce((sum, width) => sum + GAP.length + width) - columns;
  const resize = (title: string, min: number): void => {
    const width = widths.get(title);
    if (width !== undefined) widths.set(title, Math.min(natural(title), Math.max(min, width - excess())));
  };
  for (const [title, min] of shrinkOrder) {
    if (excess() <= 0) break;
    if (min === 0) widths.delete(title);
    else resize(title, min);
  }
  // A hidden column may have freed more space than was needed.
  if (excess() < 0) for (const [title, min] of shrinkOrder) if (min > 0) resize(title, 1);
  return widths;
}

/** Truncates `text` to a width in terminal columns. */
export function cut(text: string, columns: number = Infinity): string {
  if (widthOf(text) <= columns) return text;
  let start = "";
  let width = 0;
  for (const character of text) {
    width += widthOf(character);
    if (width >= columns) break;
    start += character;
  }
  return `${start}…`;
}

function padded(cell: string, width: number): string {
  return cell + " ".repeat(Math.max(0, width - widthOf(cell)));
}

const EAST_ASIAN_OR_EMOJI =
  /[\p{Emoji_Presentation}\p{Script=Han}\p{Script=Hangul}\p{Script=Hiragana}\p{Script=Katakana}\u3000-\u303f\uff01-\uff60]/gu;

/** The width in terminal columns: two for East Asian characters and emoji, zero for combining marks. */
function widthOf(text: string): number {
  if (/^[ -~]*$/.test(text)) return text.length;
  const sameWidth = text.replaceAll(/\p{Mark}/gu, "").replaceAll(EAST_ASIAN_OR_EMOJI, "  ");
  return sameWidth.replaceAll(/[^]/gu, " ").length;
}
