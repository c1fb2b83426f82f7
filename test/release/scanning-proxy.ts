/**
 * Imitates npm's malware scan in front of a registry: it accepts an upload at once, and forwards it only after
 * `hiddenReads` further reads. It runs as a worker, because publishing blocks the test's thread.
 */
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { parentPort, workerData } from "node:worker_threads";

const { registry, hiddenReads } = workerData;
const uploads = [];
let reads = 0;

async function respond(request, response) {
  const url = registry + request.url.slice(1);
  const json = { "content-type": "application/json" };
  if (request.method === "PUT") {
    const headers = { ...json, authorization: request.headers.authorization };
    uploads.push(new Request(url, { method: "PUT", headers, body: await buffer(request) }));
    reads = 0;
    response.writeHead(200, json).end("{}");
    return;
  }
  reads++;
  if (reads > hiddenReads) for (const upload of uploads.splice(0)) await fetch(upload);
  const upstream = await fetch(url);
  // A client must not wait for its own cache to expire.
  response.writeHead(upstream.status, { ...json, "cache-control": "public, max-age=300" }).end(await upstream.text());
}

const server = createServer((request, response) => void respond(request, response));
server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port, []));
