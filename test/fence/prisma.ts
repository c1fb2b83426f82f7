/** Prisma with its driver adapters. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { installPackage } from "../../servers/npm.ts";
import { adapters } from "../../src/fence/index.ts";

const VERSION = "7.10.1";

async function requireFrom(name, version = VERSION) {
  return createRequire(join(await installPackage(name, version), "package.json"));
}

const [client, pg, mariadb] = await Promise.all(
  ["@prisma/client", "@prisma/adapter-pg", "@prisma/adapter-mariadb"].map((name) => requireFrom(name)),
);
const version8 = await requireFrom("@prisma/orm-postgres", "8.0.1");

const MODELS = `model cart {
  id Int @id
  items item[]
}
model item {
  id Int @id
  n Int
  owner Int
  cart cart @relation(fields: [owner], references: [id])
}`;

function modelOf(numbers, relation, type) {
  const scalars = numbers.map((name) => ({ name, kind: "scalar", type: "Int" }));
  return { dbName: null, fields: [...scalars, { name: relation, kind: "object", type, relationName: "cartToitem" }] };
}

/** The client for a schema with `MODELS`. `prisma generate` is not used, because it downloads a migration engine. */
function clientClass(provider) {
  const compiler = `@prisma/client/runtime/query_compiler_fast_bg.${provider}`;
  return client("@prisma/client/runtime/client").getPrismaClient({
    previewFeatures: [],
    clientVersion: VERSION,
    activeProvider: provider,
    inlineSchema: `datasource db {\n  provider = "${provider}"\n}\n${MODELS}`,
    runtimeDataModel: {
      models: { cart: modelOf(["id"], "items", "item"), item: modelOf(["id", "n", "owner"], "cart", "cart") },
      enums: {},
      types: {},
    },
    parameterizationSchema: { strings: [], graph: "AAAA" },
    compilerWasm: {
      getRuntime: async () => client(`${compiler}.js`),
      getQueryCompilerWasmModule: async () =>
        new WebAssembly.Module(Buffer.from(client(`${compiler}.wasm-base64.js`).wasm, "base64")),
      importName: "./query_compiler_fast_bg.js",
    },
  });
}

export async function prisma(url, dialect, transactionOptions?) {
  const adapter =
    dialect === "mysql"
      ? new (mariadb("@prisma/adapter-mariadb").PrismaMariaDb)(`${url}?connectionLimit=1`)
      : new (pg("@prisma/adapter-pg").PrismaPg)({ connectionString: url, max: 1 });
  const db = new (clientClass(dialect === "mysql" ? "mysql" : "postgresql"))({ adapter, transactionOptions });
  return {
    ...adapters.prisma(db),
    db,
    close: () => db.$disconnect(),
  };
}

export async function prisma8(url, _dialect, transactionOptions?) {
  const { defineContract, postgres15, postgresDriver } = version8("@prisma/orm-postgres/contract-builder");
  const contract = defineContract({ requiredCapabilities: [...postgres15, ...postgresDriver] });
  const db = version8("@prisma/orm-postgres/runtime").default({ contract, url, transactionOptions });
  return { ...adapters.prisma(db), db, close: () => db.close() };
}
