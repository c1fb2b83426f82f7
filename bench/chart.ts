/** What the README's charts share. They are laid out for a phone, and enlarged where there is room. */
import type { Library } from "./libraries/library.ts";

export const WIDTH = 360;
const DISPLAY_WIDTH = 400;
export const MARGIN = 6;
/** The height of the title and the legend. */
export const TOP = 62;
export const MUTED = "#59636e";
const COLORS: Partial<Record<Library["kind"], string>> = { holdfast: "#0969da", peer: "#bc4c00" };

/** A column of figures, aligned on its right edge. */
export type Column<T> = readonly [x: number, heading: readonly string[], figure: (each: T) => number];

export function colorOf(kind: Library["kind"]): string {
  return COLORS[kind] ?? MUTED;
}

export function text(x: number, y: number, content: string, attributes = ""): string {
  return `<text x="${x}" y="${y}" ${attributes}>${content.replaceAll("&", "&amp;").replaceAll("<", "&lt;")}</text>`;
}

export function heading<T>(title: string, columns: readonly Column<T>[], y: number): string[] {
  return [
    text(MARGIN, y, title, 'font-size="14" font-weight="600"'),
    ...columns.flatMap(([x, lines]) =>
      lines.map((line, index) => text(x, y - 7 + 13 * index, line, `text-anchor="end" fill="${MUTED}"`)),
    ),
  ];
}

/** `legend` has two lines, and `bottom` is the position of the last element. */
export function chart(title: string, legend: readonly string[], elements: readonly string[], bottom: number): string {
  const height = bottom + 2 * MARGIN;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${DISPLAY_WIDTH}" viewBox="0 0 ${WIDTH} ${height}" font-family="Arial, sans-serif" font-size="12" fill="#1f2328">`,
    `<rect width="${WIDTH}" height="${height}" fill="#fff"/>`,
    text(MARGIN, 22, title, 'font-size="15" font-weight="600"'),
    ...legend.map((line, index) => text(MARGIN, 42 + 16 * index, line, `fill="${MUTED}"`)),
    ...elements,
    "</svg>\n",
  ].join("\n");
}
