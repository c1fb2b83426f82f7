/**
 * Architecture rules that the compiler does not enforce: import direction, a single source of time, file sizes and
 * names.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { basename, dirname, extname, join, relative } from "node:path";
import { test } from "node:test";

const ROOT = join(import.meta.dirname, "../..");
const MAX_FILE_LINES = 500;

/** What git tracks or would track. */
const files = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], {
  cwd: ROOT,
  encoding: "utf8",
})
  .split("\0")
  .filter((path) => path !== "" && existsSync(join(ROOT, path)) && statSync(join(ROOT, path)).isFile());

const source = files.filter((path) => path.startsWith("src/") && path.endsWith(".ts"));
const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");

/** The source lines without comments. Line numbers are preserved. */
function codeLines(text: string): { line: number; code: string }[] {
  return text
    .split("\n")
    .map((code, index) => ({ line: index + 1, code: code.replace(/\s\/\/ .*$/, "") }))
    .filter(({ code }) => !/^\s*(\*|\/\/|\/\*)/.test(code));
}

interface Import {
  readonly target: string;
  /** `import("…")`: loaded only on demand. */
  readonly dynamic: boolean;
}

function importsOf(text: string): Import[] {
  const code = codeLines(text)
    .map((each) => each.code)
    .join("\n");
  const found = code.matchAll(/(?:^(?:import|export)\b[^;"]*?\bfrom\s*|^import\s*|\bimport\s*(\())\s*"([^"\n]+)"/gm);
  return [...found].map(([, bracket, target = ""]) => ({ target, dynamic: bracket !== undefined }));
}

/** `src/engines/redis/store.ts` -> `engines/redis`; `src/index.ts` -> `index`; `src/cli/run/guard.ts` -> `cli`. */
function partOf(path: string): string {
  const [, first = "", second = "", third] = path.split("/");
  if (second === "") return basename(first, ".ts");
  return ["engines", "core", "clients", "integrations"].includes(first) && third !== undefined
    ? `${first}/${second}`
    : first;
}

const BASE = ["runtime", "config", "platform"];
const CONTRACT = [...BASE, "core/contract", "core/diagnostics"];
const CLIENTS = ["clients/redis", "clients/sql", "clients/zookeeper"];

/** The parts that each part may import besides itself. `engines` is the registry, `engines/` any single engine. */
const ALLOWED_IMPORTS: Record<string, readonly string[]> = {
  runtime: [],
  config: ["runtime"],
  platform: ["runtime"],
  "core/diagnostics": BASE,
  "core/contract": CONTRACT,
  "core/outage": ["runtime", "core/contract"],
  "core/lease": [...CONTRACT, "core/outage/retry.ts"],
  "core/record": [...CONTRACT, "core/lease"],
  "core/locks": [...CONTRACT, "core/outage"],
  jobs: [...CONTRACT, "core/outage", "core/locks"],
  core: [...CONTRACT, "core/lease", "core/record"],
  "clients/redis": BASE,
  "clients/sql": BASE,
  "clients/zookeeper": BASE,
  fence: [...CONTRACT, ...CLIENTS, "core/locks", "lock-manager"],
  "engines/": [...CONTRACT, "core/lease", "core/record", ...CLIENTS],
  engines: [...CONTRACT, "engines/"],
  "lock-manager": [...CONTRACT, "core/locks", "jobs"],
  exports: [...BASE, "core/locks", "jobs", "lock-manager"],
  slim: [...CONTRACT, "core/locks", "jobs", "lock-manager", "exports"],
  index: [...CONTRACT, "engines", "core/locks", "jobs", "lock-manager", "exports"],
  "integrations/redlock-compat": [...CONTRACT, "index", "clients/redis", "engines/", "core/locks/recipes/lock-set.ts"],
  "integrations/opentelemetry": [...BASE, "index", "fence", "jobs"],
  "integrations/nest": [...BASE, "index", "core/locks", "jobs"],
  thread: [...CONTRACT, "core/lease", "engines"],
  testing: [...CONTRACT, "core/lease"],
  cli: [
    ...CONTRACT,
    "core/outage",
    "core/outage/wait-limits.ts",
    "index",
    "jobs",
    "engines",
    "engines/",
    "fence",
    "clients/zookeeper",
  ],
};

function mayImport(from: string, target: string): boolean {
  const part = partOf(from);
  const targetPart = partOf(target);
  if (part === targetPart) return true;
  const allowed = ALLOWED_IMPORTS[part.startsWith("engines/") ? "engines/" : part] ?? [];
  return (
    allowed.includes(targetPart) ||
    allowed.includes(target.replace(/^src\//, "")) ||
    (targetPart.startsWith("engines/") && allowed.includes("engines/"))
  );
}

test("imports between layers point down", () => {
  const wrong = source.flatMap((from) =>
    importsOf(read(from))
      .filter(({ target }) => target.startsWith("."))
      .map(({ target }) => relative(ROOT, join(ROOT, dirname(from), target)))
      .filter((target) => !mayImport(from, target))
      .map((target) => `${from} imports ${target}`),
  );
  assert.deepEqual(wrong, []);
});

/** The imports in `text` that load a doctor folder together with the file `from`, which is outside it. */
function eagerDoctorImports(from: string, text: string): string[] {
  const doctorOf = (path: string): string | undefined => /^src\/engines\/[^/]+\/doctor\//.exec(path)?.[0];
  return importsOf(text.replaceAll(/^(import|export) type\b[^;]*;/gm, ""))
    .filter(({ target, dynamic }) => target.startsWith(".") && !dynamic)
    .map(({ target }) => join(dirname(from), target))
    .filter((target) => doctorOf(target) !== undefined && doctorOf(target) !== doctorOf(from))
    .map((target) => `${from} imports ${target}`);
}

test("an engine's doctor folder is loaded only on demand", () => {
  assert.deepEqual(
    source.flatMap((from) => eagerDoctorImports(from, read(from))),
    [],
  );
});

type Edge = readonly [from: string, to: string];

function cyclesOf(edges: readonly Edge[]): string[] {
  const edgesFrom = Map.groupBy(edges, ([from]) => from);
  const visited = new Set<string>();
  const cycles = new Set<string>();
  const visit = (node: string, chain: readonly string[]): void => {
    if (chain.includes(node)) cycles.add([...chain.slice(chain.indexOf(node)), node].join(" -> "));
    if (visited.has(node)) return;
    visited.add(node);
    for (const [, to] of edgesFrom.get(node) ?? []) visit(to, [...chain, node]);
  };
  for (const node of edgesFrom.keys()) visit(node, []);
  return [...cycles];
}

/**
 * Turns an import into one between two entries of the same directory, so that a folder counts as one unit with all that it
 * contains. Every cycle between files is also a cycle between such entries.
 */
function betweenSiblings([from, to]: Edge): Edge {
  const [left, right] = [from.split("/"), to.split("/")];
  const length = left.findIndex((name, index) => name !== right[index]) + 1;
  return [left.slice(0, length).join("/"), right.slice(0, length).join("/")];
}

test("there are no import cycles between files or folders, not even between types", () => {
  const labPage = files.filter((path) => path.startsWith("lab/page/") && path.endsWith(".ts"));
  const imports = [...source, ...labPage].flatMap((from) =>
    importsOf(read(from))
      .filter(({ target }) => target.startsWith("."))
      .map(({ target }): Edge => [from, join(dirname(from), target)]),
  );
  assert.deepEqual(cyclesOf(imports.map(betweenSiblings)), []);
});

/** Each imports only later ones. The empty name stands for the files of `src/jobs` itself. */
const JOB_LAYERS = ["operate", "scheduler", "run", "checks", "records", "", "calendar"];

test("imports between the folders of jobs point down, and the calendar has no I/O", () => {
  const layerOf = (path: string): number => JOB_LAYERS.indexOf(relative("src/jobs", dirname(path)));
  const isAllowed = (from: string, target: string): boolean =>
    target.startsWith("src/jobs/")
      ? layerOf(from) >= 0 && layerOf(target) >= layerOf(from)
      : !from.startsWith("src/jobs/calendar/") || /^(croner|src\/runtime\/errors|src\/config\/duration)\b/.test(target);
  const wrong = source
    .filter((path) => path.startsWith("src/jobs/"))
    .flatMap((from) =>
      importsOf(read(from))
        .map(({ target }) => (target.startsWith(".") ? join(dirname(from), target) : target))
        .filter((target) => !isAllowed(from, target))
        .map((target) => `${from} imports ${target}`),
    );
  assert.deepEqual(wrong, []);
});

/** The fence's SQL folders. Each imports only later ones, and the folders of single libraries count as one. */
const FENCE_LAYERS = ["libraries", "adapters", "transaction", "transaction/mysql", "transaction/scope", "sql", "mark"];
const fenceSource = source.filter((path) => path.startsWith("src/fence/") && !path.startsWith("src/fence/redis"));

test("imports between the fence's folders point down", () => {
  // The files of `src/fence` itself are above all of them.
  const layerOf = (path: string): number => FENCE_LAYERS.findLastIndex((each) => path.startsWith(`src/fence/${each}/`));
  const wrong = fenceSource.flatMap((from) =>
    importsOf(read(from))
      .map(({ target }) => join(dirname(from), target))
      .filter((target) => fenceSource.includes(target) && layerOf(target) < layerOf(from))
      .map((target) => `${from} imports ${target}`),
  );
  assert.deepEqual(wrong, []);
});

const LIBRARY_NAME = /knex|kysely|drizzle|typeorm|sequelize|prisma|pglite|mysql2|postgres\.?js|\bpg\b|\bsqlite3\b/i;
/** A member that begins with an underscore, or a replacement of a method. */
const PRIVATE_ACCESS = /(\.|\[")_[a-z]|\b(intercept|intercepted|viewOf)\(/i;
/** Advice for users, in a docstring and an error. */
const LIBRARY_ADVICE = /Knex requires "\?"|such as node:sqlite and better-sqlite3|such as \.\.\.adapters\.pg\(/;
/** These define the interceptors that the libraries install. */
const INTERCEPTORS = /^src\/fence\/transaction\/scope\/(intercept|refusals)\.ts$/;

test("only src/fence/libraries names a database library or touches its private members", () => {
  const wrong = fenceSource
    .filter((path) => !path.startsWith("src/fence/libraries/"))
    .flatMap((path) =>
      read(path)
        .split("\n")
        .filter(
          (line) =>
            LIBRARY_NAME.test(line.replace(LIBRARY_ADVICE, "")) ||
            (PRIVATE_ACCESS.test(line) && !INTERCEPTORS.test(path)),
        )
        .map((line) => `${path}: ${line.trim()}`),
    );
  assert.deepEqual(wrong, []);
});

test("every source directory has import rules", () => {
  const unknown = [...new Set(source.map(partOf))].filter(
    (part) => !part.startsWith("engines/") && !(part in ALLOWED_IMPORTS),
  );
  assert.deepEqual(unknown, []);
});

/** The development dependencies that the build bundles. Those that are slow to load must be imported on demand. */
const BUNDLED: Record<string, "always" | "on demand"> = {
  "@exodus/bytes": "always",
  dotenv: "on demand",
  leven: "always",
  "string-width": "on demand",
};

test("server clients are never imported by the core, and elsewhere only on demand", () => {
  const { dependencies = {}, peerDependencies = {} } = JSON.parse(read("package.json")) as Record<
    "dependencies" | "peerDependencies",
    Record<string, string> | undefined
  >;
  const allowed = (from: string, { target, dynamic }: Import): boolean => {
    if (target.startsWith(".") || target.startsWith("node:")) return true;
    const name = target
      .split("/")
      .slice(0, target.startsWith("@") ? 2 : 1)
      .join("/");
    // These have their own entry points, for users who have the library installed.
    if (name === "@opentelemetry/api") return from.startsWith("src/integrations/opentelemetry/");
    if (name.startsWith("@nestjs/")) return from.startsWith("src/integrations/nest/");
    if (name in BUNDLED) return dynamic || BUNDLED[name] === "always";
    if (name in peerDependencies) return dynamic && /^src\/(engines|clients|fence)\//.test(from);
    // A dependency must not slow down programs that do not use it.
    return name in dependencies && dynamic && from.startsWith("src/jobs/");
  };
  const wrong = source.flatMap((from) =>
    importsOf(read(from))
      .filter((each) => !allowed(from, each))
      .map(({ target }) => `${from} imports ${target}`),
  );
  assert.deepEqual(wrong, []);
});

/** Exactly this call is replaced by the text when the package is built. */
const TEXT_FILE = /readFileSync\(\s*new URL\("(\.[\w./-]+)", import\.meta\.url\),\s*"utf8",?\s*\)/g;

/** Names the file of the thread as bundlers expect it. */
const STARTS_THREAD = "src/thread/thread-connection.ts";

test("adjacent files are read by literal names, so that the build can embed them", () => {
  const wrong = source.flatMap((path) => {
    const text = read(path);
    const missing = [...text.matchAll(TEXT_FILE)]
      .map(([, name = ""]) => join(dirname(path), name))
      .filter((file) => !files.includes(file))
      .map((file) => `${path} reads ${file}, which is not there`);
    const others = codeLines(text.replaceAll(TEXT_FILE, '""')).filter(
      ({ code }) => code.includes("import.meta") && path !== STARTS_THREAD,
    );
    return [...missing, ...others.map(({ line, code }) => `${path}:${line}: ${code.trim()}`)];
  });
  assert.deepEqual(wrong, [], 'write readFileSync(new URL("./name.sql", import.meta.url), "utf8")');
});

const BANNED: readonly [name: string, pattern: RegExp][] = [
  ["the wall clock", /\bDate\.now\b|\bnew Date\(\)|\bDate\(\)/],
  ["the monotonic clock", /\bperformance\.now\b|\bimport\b.*\bperformance\b/],
  ["a timer", /\bsetTimeout\b|\bsetInterval\b|\bAbortSignal\.timeout\b|"(node:)?timers\/promises"/],
  ["randomness", /\bMath\.random\b|\brandomUUID\b|\bgetRandomValues\b|\bimport\b.*\brandom(Bytes|Int|Fill)/],
];
/** `clock.ts` is the source of time, and standalone programs do not run in the simulation. */
const MAY_READ_CLOCKS = /^src\/(runtime\/clock\.ts$|cli\/)/;
/** Yielding to the event loop does not measure time. */
const YIELDS = /^import \{ setImmediate(?: as \w+)? \} from "node:timers\/promises";$/;

test("clocks, timers and randomness are read in runtime/clock.ts and nowhere else", () => {
  const wrong = source
    .filter((path) => !MAY_READ_CLOCKS.test(path))
    .flatMap((path) =>
      codeLines(read(path)).flatMap(({ line, code }) =>
        BANNED.filter(([, pattern]) => pattern.test(code) && !YIELDS.test(code)).map(
          ([name]) => `${path}:${line} reads ${name}: ${code.trim()}`,
        ),
      ),
    );
  assert.deepEqual(wrong, []);
});

test("no file exceeds 500 lines", () => {
  const wrong = files
    .filter((path) => /\.([cm]?[jt]sx?|lua|sql|sh|css|html|c)$/.test(path))
    .map((path) => ({ path, lines: read(path).split("\n").length - 1 }))
    .filter(({ lines }) => lines > MAX_FILE_LINES)
    .map(({ path, lines }) => `${path} has ${lines} lines`);
  assert.deepEqual(wrong, []);
});

const NAMELESS = new Set(["util", "utils", "helper", "helpers", "common", "misc", "types", "lib", "shared", "stuff"]);

test("file names are descriptive and in kebab-case", () => {
  const wrong = files
    .filter((path) => /^(src|engine-kit|test|servers|bench|scripts)\/.*\.(ts|tsx|lua|sql|sh)$/.test(path))
    .filter((path) => {
      const stem = basename(path, extname(path)).replace(/\.(test|config|d|browser)$/, "");
      return NAMELESS.has(stem) || !/^[a-z0-9]+(-[a-z0-9]+)*$/.test(stem);
    });
  assert.deepEqual(wrong, []);
});

test("no source directory is a catch-all", () => {
  const folders = new Set(source.flatMap((path) => dirname(path).split("/")));
  assert.deepEqual(
    [...folders].filter((folder) => NAMELESS.has(folder)),
    [],
  );
});

/** Directories that exist on one machine only, and hosts that packages were downloaded from. */
const TRACES: readonly RegExp[] = [
  /(?<![\w.~-])\/(work|home\/\w+|Users\/\w+)\//,
  /\b(registry|artifactory|nexus|pypi|npm-?proxy|mirrors?)(?!\.d\.ts\b)(\.[a-z0-9-]+){2,}\b/i,
  /"resolved": "(https?|file):/,
];

test("no tracked file mentions a local path or a registry host", () => {
  // A single-segment home directory, such as root's, is also an ordinary word.
  const own = [ROOT, homedir()].filter((path) => path.split("/").length > 2).map((path) => `${path}/`);
  const wrong = files
    .filter((path) => !/\.(png|jpg|ico|woff2?|gz)$/.test(path))
    .flatMap((path) =>
      read(path)
        .split("\n")
        .map((text, index) => ({ text, where: `${path}:${index + 1}` }))
        .filter(({ text }) => own.some((each) => text.includes(each)) || TRACES.some((trace) => trace.test(text)))
        .map(({ text, where }) => `${where}: ${text.trim().slice(0, 120)}`),
    );
  assert.deepEqual(wrong, []);
});

const USING_DECLARATION = /^\s*(for (await )?\()?(await )?using \w+ (=|of) /;

test("the tests have no `using` declaration, which Node.js 22 cannot parse", () => {
  // The files in test/types are only compiled.
  const executed = files.filter((path) => /^(src|servers|test(?!\/types\/))\/.*\.ts$/.test(path));
  const wrong = executed.flatMap((path) =>
    codeLines(read(path))
      .filter(({ code }) => USING_DECLARATION.test(code))
      .map(({ line }) => `${path}:${line}`),
  );
  assert.deepEqual(wrong, []);
});

test("these rules detect violations", () => {
  assert.equal(mayImport("src/core/locks/holds/held-lock.ts", "src/engines/memory/index.ts"), false);
  assert.equal(mayImport("src/engines/redlock/index.ts", "src/engines/redis/index.ts"), false);
  assert.equal(mayImport("src/engines/redis/index.ts", "src/core/locks/holds/held-lock.ts"), false);
  assert.equal(mayImport("src/core/contract/lease.ts", "src/clients/redis/client.ts"), false);
  assert.equal(mayImport("src/clients/redis/client.ts", "src/core/contract/engine.ts"), false);
  assert.equal(mayImport("src/clients/redis/client.ts", "src/runtime/clock.ts"), true);
  assert.equal(mayImport("src/cli/run.ts", "src/index.ts"), true);
  assert.equal(mayImport("src/index.ts", "src/cli/run.ts"), false);
  assert.deepEqual(importsOf('import "./a.ts";\n// from "./no.ts"\nawait import("./b.ts");\n'), [
    { target: "./a.ts", dynamic: false },
    { target: "./b.ts", dynamic: true },
  ]);
  assert.deepEqual(importsOf('import {\n  x,\n} from "./c.ts";\nexport * from "./d.ts";'), [
    { target: "./c.ts", dynamic: false },
    { target: "./d.ts", dynamic: false },
  ]);
  const cycleOf = (...edges: Edge[]): string[] => cyclesOf(edges.map(betweenSiblings));
  assert.deepEqual(cycleOf(["a/x.ts", "b/x.ts"], ["b/c/y.ts", "a/y.ts"]), ["a -> b -> a"]);
  assert.deepEqual(cycleOf(["a/x.ts", "a/b/x.ts"], ["a/b/y.ts", "a/x.ts"]), ["a/x.ts -> a/b -> a/x.ts"]);
  assert.deepEqual(cycleOf(["a/x.ts", "a/b/x.ts"], ["a/b/x.ts", "a/y.ts"]), []);
  const isEager = (code: string): boolean => eagerDoctorImports("src/engines/mysql/store.ts", code).length > 0;
  assert.ok(isEager('import { diagnose } from "./doctor/index.ts";') && isEager('export * from "./doctor/facts.ts";'));
  assert.ok(!isEager('import type { Facts } from "./doctor/facts.ts";') && !isEager('import("./doctor/index.ts");'));
  const banned = (code: string): boolean => BANNED.some(([, pattern]) => pattern.test(code));
  assert.ok(banned("const now = Date.now();") && banned("globalThis.setTimeout(run)") && banned("Math.random()"));
  assert.ok(banned('import { setTimeout as sleep } from "node:timers/promises";'));
  assert.ok(!banned("clock.randomBytes(16)") && !banned("lock.expiresAt.setTime(0)"));
});
