import { after } from "next/server";
import { lead } from "../../locks.js";

let leading;

async function serve({ signal }) {
  globalThis.leader = "first edition";
  if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
}

export function GET() {
  if (leading === undefined) after((leading = lead("poller", serve)));
  return new Response(`leader: ${globalThis.leader}`);
}
