/** Starts the service, and shuts it down in the reverse order. */
import Fastify from "fastify";
import { connect } from "holdfast";
import { runBackgroundWork } from "./background.ts";
import { openDatabase } from "./database.ts";
import { addRoutes } from "./routes.ts";

const { HOLDFAST_URL, HOST = "127.0.0.1", PORT = "3000" } = process.env;

const database = openDatabase("orders.db");
const locks = await connect(HOLDFAST_URL);

const app = Fastify({ logger: true, return503OnClosing: false });
addRoutes(app, locks, database);
await app.listen({ host: HOST, port: Number(PORT) });
void runBackgroundWork(locks, database, app.log);

locks.closeOnSignal({
  // nodemon restarts with SIGUSR2, and a terminal that closes sends SIGHUP.
  signals: ["SIGTERM", "SIGINT", "SIGUSR2", "SIGHUP"],
  beforeClose() {
    // A connection that is busy now would otherwise stay open after its response.
    app.server.keepAliveTimeout = 1;
    return app.close();
  },
  afterClose: () => database.connection.close(),
});
