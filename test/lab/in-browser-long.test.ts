/** A seed produces the same runs in a browser as in Node.js, so a shared link shows every reader the same view. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { bundleForBrowsers } from "../../lab/browser/bundle.ts";
import { play, SCENARIOS } from "../../lab/play.ts";
import { startChromium } from "../../servers/chromium.ts";

const SEED = 7;

process.removeAllListeners("warning");

test(`seed ${SEED} of every scenario is the same in Node and in Chromium`, async (t) => {
  const script = await bundleForBrowsers(join(import.meta.dirname, "../../lab/play.ts"));
  const browser = await startChromium();
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.route("http://lab/**", (route) =>
    route.fulfill(
      route.request().url().endsWith(".js")
        ? { contentType: "text/javascript", body: script }
        : { contentType: "text/html", body: "" },
    ),
  );
  await page.goto("http://lab/");
  for (const { id } of SCENARIOS) {
    const there = await page.evaluate(
      `import("http://lab/play.js").then(({ play }) => play("${id}", {}, ${SEED})).then(JSON.stringify)`,
    );
    assert.equal(there, JSON.stringify(await play(id, {}, SEED)), id);
  }
});
