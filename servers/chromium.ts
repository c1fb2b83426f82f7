/** Debian's Chromium, for browser tests. */
import { type Browser, chromium } from "playwright-core";
import { requireProgram } from "./programs.ts";

/** Launches Chromium, installing it if necessary. The caller closes it. */
export async function startChromium(): Promise<Browser> {
  const executablePath = process.env["CHROMIUM"] ?? (await requireProgram("chromium", { debian: ["chromium"] }));
  // The sandbox does not work as root, which is common in containers. The browser opens only the project's own pages.
  return await chromium.launch({ executablePath, args: process.getuid?.() === 0 ? ["--no-sandbox"] : [] });
}
