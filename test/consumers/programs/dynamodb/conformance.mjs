// Runs the kit on the example backend. dynamodb-long.test.ts supplies the emulator and the credentials.
import {
  CreateTableCommand,
  DeleteItemCommand,
  DynamoDBClient,
  PutItemCommand,
  waitUntilTableExists,
} from "@aws-sdk/client-dynamodb";
import { connect } from "holdfast";
import { recordEngine } from "holdfast/engine";
import { registerConformance } from "holdfast-engine-kit";
import { dynamodbBackend } from "./dynamodb-backend.ts";

const { port, closedPort, pid, faultProxy } = JSON.parse(process.env.EMULATOR);
const proxy = await (await import(faultProxy)).startFaultProxy(port);
const TableName = "holdfast";
const configFor = (to) => ({ region: "local", endpoint: `http://127.0.0.1:${to}` });
const urlFor = (to) => `dynamodb://${TableName}?region=local&endpoint=http://127.0.0.1:${to}`;
const engine = (clock) => recordEngine(dynamodbBackend(TableName, configFor(proxy.port)), { clock });
const client = new DynamoDBClient(configFor(port));

registerConformance(
  {
    name: "dynamodb",
    traits: engine().traits,
    async start() {
      const table = {
        TableName,
        AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
        KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
        BillingMode: "PAY_PER_REQUEST",
      };
      await client.send(new CreateTableCommand(table));
      await waitUntilTableExists({ client, minDelay: 1, maxDelay: 1, maxWaitTime: 60 }, { TableName });
    },
    stop: () => proxy.close(),
    connect: (defaults) => connect(urlFor(proxy.port), defaults),
    url: () => urlFor(port),
    preload: new URL("dynamodb-backend.ts", import.meta.url),
    ttlMs: 2_000,
    roundingMs: 3_000,
    probe: () => client.send(new PutItemCommand({ TableName, Item: { id: { S: "unrelated" } } })),
    deleteRecord: (key) => client.send(new DeleteItemCommand({ TableName, Key: { id: { S: key } } })),
    hooks: {
      connectWithClock: (clock, defaults) => connect(engine(clock), defaults),
      connectNowhere: () => connect(urlFor(closedPort)),
      freezeServer: async () => void process.kill(pid, "SIGSTOP"),
      thawServer: async () => void process.kill(pid, "SIGCONT"),
      cutConnections: async () => proxy.reset(),
      async loseReplies() {
        proxy.set({ toClient: "drop" });
        return async () => {
          proxy.set({ toClient: "pass" });
          proxy.reset();
        };
      },
    },
    whyNot: {
      restartServer: "the emulator keeps its data in memory",
      killServer: "the emulator keeps its data in memory",
      dropWakeups: "the backend polls",
      countCommands: "the backend polls",
    },
  },
  { concurrency: 4 },
);
