/** A replica and a rejected login fail a plain `connect`, and are marked so that patient callers retry. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { freePort } from "../../../servers/free-port.ts";
import { connect } from "../../../src/index.ts";
import { temporaryConditionOf } from "../../../src/runtime/temporary-condition.ts";
import { server } from "./stage.ts";

const conditionOf = (url) => connect(url).then(assert.fail, (error) => `${error.code} ${temporaryConditionOf(error)}`);

for (const driver of ["builtin", "ioredis", "redis"]) {
  test(`${driver}: only a rejected login and a replica are temporary conditions`, async (t) => {
    const redis = await server(t);
    const query = `?client=${driver}`;
    assert.equal(await conditionOf(redis.bareUrl + query), "CONFIG credentials");
    assert.equal(await conditionOf(redis.url.replace("s3cret", "stale") + query), "CONFIG credentials");
    assert.equal(await conditionOf(`${redis.url}/99${query}`), "CONFIG undefined");
    await redis.command("REPLICAOF", "127.0.0.1", await freePort());
    assert.equal(await conditionOf(redis.url + query), "CONFIG read-only");
  });
}
