/** The top of the picture: the state of the servers. */
import type { Run } from "../../run.ts";
import { joinFaults } from "../faults.ts";
import type { Lease, Spans } from "../spans.ts";
import type { Texts } from "../texts/index.ts";
import { type Canvas, colorOf, LEFT, text, TOP, vertical, widthOf } from "./canvas.ts";

const HEIGHT = 40;
const ROW = 10;

/**
 * Draws the remaining lease on a single server. It falls until renewal or expiry, and stays level for a lock without
 * expiry.
 */
export function drawLease(canvas: Canvas, { leases }: Spans, title: string): void {
  const { x, frame } = canvas;
  const bottom = TOP + HEIGHT;
  const y = (leftMs: number): number =>
    Math.round((bottom - Math.min(1, Math.max(0, leftMs) / frame.leaseMs) * HEIGHT) * 10) / 10;
  canvas.put(text("lane", 0, TOP + HEIGHT / 2 + 9, title));
  canvas.put(`<path class="base" d="M${LEFT} ${bottom}H${canvas.right}"/>`);
  for (const { client, fromMs, toMs, endsMs } of leases) {
    const [from, to] = [x(fromMs), x(toMs)];
    const outline = `M${from} ${bottom}V${y(endsMs - fromMs)}L${to} ${y(endsMs - toMs)}V${bottom}`;
    canvas.put(`<path class="lease fill-${colorOf(client)}" d="${outline}"/>`);
  }
}

/** Draws one row per server, showing the client whose lock it stores. */
export function drawNodes(canvas: Canvas, { servers, leases, withheld }: Spans, { labels }: Texts): void {
  const { frame } = canvas;
  canvas.put(text("lane", 0, TOP + (servers.length * ROW) / 2 + 4, labels.nodes));
  for (const [index, server] of servers.entries()) {
    canvas.span("value", 0, frame.endMs, rowOf(servers, server), ROW - 3);
    canvas.put(text("tiny end", LEFT - 6, rowOf(servers, server) + 7, index + 1));
  }
  for (const { server, client, fromMs, toMs } of joined(leases))
    canvas.span(`fill-${colorOf(client)}`, fromMs, toMs, rowOf(servers, server), ROW - 3);
  for (const { server, fromMs, toMs } of joined(withheld))
    canvas.span("withheld", fromMs, toMs, rowOf(servers, server), ROW - 3);
}

/** Draws the faults of servers and of processes that have no lane. */
export function drawServerFaults(canvas: Canvas, { faults }: Run, { servers, clients }: Spans, { say }: Texts): void {
  const { x, layout } = canvas;
  const below = layout.lane("") - 15;
  const shown = faults.filter(
    (fault) => fault.kind !== "cut" && !("client" in fault && clients.includes(fault.client)),
  );
  for (const fault of shown) {
    const row = "server" in fault && servers.length > 1 ? rowOf(servers, fault.server) : TOP + HEIGHT - 4;
    const at = x(fault.atMs);
    const dot = `<circle class="fault-dot" cx="${at}" cy="${row + 3.5}" r="4.5"/>`;
    canvas.label(fault.atMs, vertical("fault", at, row + 3.5, below - 13), dot);
  }
  for (const fault of joinFaults(shown)) {
    const words = say.fault(fault);
    const left = Math.min(x(fault.atMs) - 8, canvas.frame.width - widthOf(words));
    canvas.label(fault.atMs, text("small halo", left, below, words));
  }
}

function rowOf(servers: readonly string[], server: string): number {
  return TOP - 2 + servers.indexOf(server) * ROW;
}

/** A renewal continues the same lease. */
function joined(leases: readonly Lease[]): Lease[] {
  const found: Lease[] = [];
  for (const lease of leases) {
    const index = found.findLastIndex(({ server }) => server === lease.server);
    const last = found[index];
    if (last === undefined || last.client !== lease.client || lease.fromMs > last.toMs + 1) found.push(lease);
    else found[index] = { ...last, toMs: lease.toMs };
  }
  return found;
}
