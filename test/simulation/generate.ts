/**
 * Generates the program of a seed. Each program uses only a few workloads and conditions, because a program that used all of
 * them would rarely be undisturbed for long enough to expose a stall.
 */
import { World } from "../../engine-kit/simulation/world.ts";
import { type Condition, CONDITIONS } from "./conditions.ts";
import { CLIENTS, Draw } from "./draw.ts";
import { FAIR_WEATHER, type Program, type Setup } from "./program.ts";
import type { SettingKind } from "./setting.ts";
import { compatWorkload, type Workload, WORKLOADS } from "./workloads.ts";

/** Replaces the seed's choices. */
export interface Focus {
  readonly leases?: Setup["leases"];
  readonly workloads?: readonly string[];
  readonly conditions?: readonly string[];
}

const MAX_SKEW_MS = 1_800_000;

export function programOf(seed: number, kind: SettingKind, focus: Focus = {}): Program {
  const world = generatorOf(seed);
  const drawnLeases = world.chance(0.3) ? "short" : "default";
  const setup = drawSetup(world, kind, focus.leases ?? drawnLeases);
  const shape = kind.shapeOf(setup);
  const isShort = setup.leases === "short";
  const offered = [...shape.features, ...shape.faults, ...(shape.servers > 1 ? ["minority"] : []), undefined];
  // A second generator, so that an entry with a share does not change the rest of a seed's program.
  const extras = generatorOf(~seed);
  const choose = (table: Record<string, Workload | Condition>, given: readonly string[] | undefined, count: number) => {
    const names = (given ?? Object.keys(table)).filter((name) => offered.includes(table[name].needs));
    if (given !== undefined) return names;
    const usual = names.filter((name) => table[name].share === undefined);
    const added = names.filter((name) => !isShort && extras.chance(table[name].share ?? 0));
    const take = (): string[] => usual.splice(Math.floor(world.random() * usual.length), 1);
    return [...Array.from({ length: count }, take).flat(), ...added];
  };
  const below = (limit: number): number => Math.floor(world.random() * limit);
  const workloads = new Set(choose(WORKLOADS, focus.workloads, 1 + below(3)));
  const conditions = new Set(choose(CONDITIONS, focus.conditions, isShort ? below(4) : 1 + below(3)));
  if (focus.workloads === undefined && (isShort || world.chance(0.4))) workloads.add("lock");
  if (focus.conditions === undefined && isShort) for (const name of ["pause", "freeze"]) conditions.add(name);

  const usualMs = isShort ? 2_500 + 1.5 * shape.ttlMs : [3_000, 10_000, 30_000][below(3)];
  const spanMs = Math.max(usualMs, ...[...conditions].map((name) => CONDITIONS[name].spanMs?.(shape) ?? 0));
  const draw = new Draw(world, shape, setup, spanMs);
  if (setup.compat) draw.work = compatWorkload(draw);
  else for (const name of workloads) draw.work.push(...WORKLOADS[name].steps(draw));
  const steps = [...draw.work, ...[...conditions].flatMap((name) => CONDITIONS[name].steps(draw))];
  const weather = isShort ? drawWeather(world) : FAIR_WEATHER;
  return { seed, setup, weather, steps: steps.sort((left, right) => left.atMs - right.atMs) };
}

function generatorOf(seed: number): World {
  const world = new World(seed);
  // The first numbers of neighboring seeds are correlated.
  for (let skipped = 0; skipped < 8; skipped++) world.random();
  return world;
}

function drawSetup(world: World, kind: SettingKind, leases: Setup["leases"]): Setup {
  const skewMs = (): number => (world.chance(0.5) ? 0 : Math.round(world.between(-MAX_SKEW_MS, MAX_SKEW_MS)));
  const skews = world.chance(0.25) ? { skewsMs: Array.from({ length: CLIENTS }, skewMs) } : {};
  const drawn = Object.entries(leases === "default" ? (kind.drawSetup?.(world) ?? {}) : {});
  return {
    leases,
    ...Object.fromEntries(drawn.filter(([, value]) => value)),
    ...skews,
    ...kind.drawDeployment?.(world),
  };
}

function drawWeather(world: World): Program["weather"] {
  if (world.chance(1 / 3)) return FAIR_WEATHER;
  return {
    lost: world.between(0, 0.05),
    doubled: world.between(0, 0.03),
    lostWakeups: world.chance(0.3) ? 1 : world.between(0, 0.2),
    slow: world.between(0, 0.1),
    slowMs: 150,
  };
}
