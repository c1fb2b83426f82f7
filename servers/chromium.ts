/** Debian's Chromium, for tests of pages. */
import { type Browser, chromium } from "playwright-core";
import { requireProgram } from "./programs.ts";

/** Installs it when it is missing. The caller closes it. */
export async function startChromium(): Promise<Browser> {
  const executablePath = process.env["CHROMIUM"] ?? (await requireProgram("chromium", { debian: ["chromium"] }));
  // Its sandbox refuses to run as root, which containers do; it opens only our own pages.
  return await chromium.launch({ executablePath, args: process.getuid?.() === 0 ? ["--no-sandbox"] : [] });
}
