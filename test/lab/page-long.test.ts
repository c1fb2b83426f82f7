/** Opens, changes and plays every scenario in a browser, both from `npm run lab` and from the exported file. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import type { Browser, Page } from "playwright-core";
import { SCENARIOS } from "../../lab/play.ts";
import { startChromium } from "../../servers/chromium.ts";
import { freePort } from "../../servers/free-port.ts";

const SERVER = join(import.meta.dirname, "../../lab/server.ts");
const PHONE = { width: 390, height: 844 };

let browser: Browser;
before(async () => {
  browser = await startChromium();
});
after(() => browser.close());

/** Fails on any error in the page. */
async function open(address: string, options = {}): Promise<{ page: Page; errors: unknown[] }> {
  const page = await browser.newPage({ viewport: PHONE, ...options });
  const errors: unknown[] = [];
  page.on("pageerror", (error) => errors.push(error));
  await page.goto(address);
  await page.locator(".runs[aria-busy=false]").waitFor();
  return { page, errors };
}

async function use(address: string, id: string): Promise<void> {
  const { page, errors } = await open(`${address}#problem=${id}&language=en`);
  const text = async (selector: string): Promise<string> => (await page.locator(selector).textContent()) ?? "";
  assert.match(await text("[data-lock=naive] .verdict"), /^✗/, "the naive lock fails");
  assert.match(await text("[data-lock=holdfast] .verdict"), /^✓/, "Holdfast does not");
  assert.notEqual(await text("h1"), id, "the problem has a title");
  assert.notEqual(await text("pre code"), "", "the naive lock is shown");
  assert.equal(await page.evaluate("document.documentElement.scrollWidth"), PHONE.width, "nothing is cut off");

  // Plays to the end with the keyboard.
  await page.locator("[name=play]").press("Enter");
  await page.locator("[name=play]", { hasText: "Stop" }).waitFor();
  await page.locator("[name=moment]").press("End");
  await page.locator("[name=play]", { hasText: "Play" }).waitFor();
  await page.locator("[name=moment]").press("Home");
  await page.locator("[name=next]").press("Enter");
  assert.match(await text("[data-lock=naive] .now"), /\d s/);

  // Tries both extremes of each setting, and another seed. The page keeps working, and Holdfast does not fail.
  for (const slider of await page.locator("form input[type=range]").all())
    for (const key of ["Home", "End"]) {
      await slider.press(key);
      await page.locator(".runs[aria-busy=false]").waitFor();
      assert.match(await text("[data-lock=holdfast] .verdict"), /^✓/, `${await slider.getAttribute("name")}: ${key}`);
    }
  await page.locator("[name=seed]").fill("7");
  await page.waitForURL(/seed=7/);

  await page.locator("summary").last().press("Enter");
  assert.ok((await page.locator("table").first().locator("tr").count()) > 3, "the timeline is a table as well");
  await page.locator("[data-language=zh]").press("Enter");
  assert.match(await text("h1"), /\p{Script=Han}/u);
  assert.deepEqual(errors, []);
  await page.close();
}

/** Touches the center of `target` and moves the finger, so that the browser itself decides whether to scroll. */
async function swipe(page: Page, target, { right = 0, down = 0 }) {
  await target.evaluate((element) => element.scrollIntoView({ block: "center" }));
  const { x, y, width, height } = await target.boundingBox();
  const scrollBefore = await page.evaluate("scrollY");
  const session = await page.context().newCDPSession(page);
  const touch = (type, ...touchPoints) => session.send("Input.dispatchTouchEvent", { type, touchPoints });
  const at = (part) => ({ x: x + width / 2 + right * part, y: y + height / 2 + down * part });
  await touch("touchStart", at(0));
  for (let step = 1; step <= 20; step++) await touch("touchMove", at(step / 20));
  await touch("touchEnd");
  await page.locator(".runs[aria-busy=false]").waitFor();
  return { scrolled: (await page.evaluate("scrollY")) !== scrollBefore };
}

const shownValues = (page: Page) => page.locator("output").allTextContents();

describe("from the server", () => {
  let address = "";
  const stop = new AbortController();
  before(async () => {
    const port = await freePort();
    address = `http://127.0.0.1:${port}/`;
    const server = spawn(process.execPath, [SERVER], {
      env: { ...process.env, PORT: String(port) },
      signal: stop.signal,
      stdio: ["ignore", "pipe", "inherit"],
    });
    server.on("error", () => {});
    await once(server.stdout, "data");
  });
  after(() => stop.abort());
  for (const { id } of SCENARIOS) test(id, () => use(address, id));

  async function openPause(t, options = { hasTouch: true, isMobile: true }) {
    const { page, errors } = await open(`${address}#problem=redis-pause&language=en`, options);
    t.after(async () => {
      await page.close();
      assert.deepEqual(errors, []);
    });
    return page;
  }

  for (const selector of ["figure", ".handle"])
    test(`scrolling that starts on ${selector} changes neither the time nor the pause`, async (t) => {
      const page = await openPause(t);
      const initial = await shownValues(page);
      assert.deepEqual(await swipe(page, page.locator(selector).first(), { right: 40, down: -120 }), {
        scrolled: true,
      });
      assert.deepEqual(await shownValues(page), initial);
    });

  test("a tap or a sideways swipe sets the time, and a swipe on the end of a pause sets its length", async (t) => {
    const page = await openPause(t);
    const valueOf = async (name) => Number(await page.locator(`[name=${name}]`).inputValue());
    const figure = page.locator("figure").first();
    await figure.tap();
    await page.waitForURL(/&at=/);
    const middleMs = await valueOf("moment");
    assert.deepEqual(await swipe(page, figure, { right: -60, down: 10 }), { scrolled: false });
    assert.ok((await valueOf("moment")) < middleMs);
    const pauseMs = await valueOf("pauseMs");
    await swipe(page, page.locator(".handle").first(), { right: -60 });
    assert.ok((await valueOf("pauseMs")) < pauseMs);
  });

  test("of a mouse's buttons, only the primary one sets the time", async (t) => {
    const page = await openPause(t, {});
    const initial = await shownValues(page);
    await page.locator("figure").first().click({ button: "middle" });
    assert.deepEqual(await shownValues(page), initial);
    await page.locator("figure").first().click();
    assert.notDeepEqual(await shownValues(page), initial);
  });

  test("a setting that shortens the runs moves a later time to their end", async (t) => {
    const { page } = await open(`${address}#problem=redis-pause&language=en&pauseMs=8000&at=11500`);
    t.after(() => page.close());
    assert.equal(await page.locator("[name=clock]").textContent(), "11.5 s");
    await page.locator("[name=pauseMs]").press("Home");
    await page.waitForURL((url) => url.hash.includes("pauseMs=500") && !url.hash.includes("&at="));
    const endMs = Number(await page.locator("[name=moment]").getAttribute("max"));
    assert.ok(endMs < 11_500);
    assert.equal(await page.locator("[name=clock]").textContent(), `${(endMs / 1_000).toFixed(1)} s`);
  });

  test("each position of a slider shows its own value", async (t) => {
    const { page } = await open(`${address}#problem=redis-failover&language=en&lagMs=0`);
    t.after(() => page.close());
    for (const expected of ["0.05 s", "0.10 s", "0.15 s"]) {
      await page.locator("[name=lagMs]").press("ArrowRight");
      assert.equal(await page.locator("output[for=lagMs]").textContent(), expected);
    }
  });

  test("the arrow keys step through the whole list of scenarios", async (t) => {
    const page = await openPause(t, {});
    await page.locator("[name=problem]").press("Home");
    const ids = await page.locator("option").evaluateAll((all) => all.map(({ value }) => value));
    assert.equal(ids.length, SCENARIOS.length);
    for (const id of ids) {
      await page.waitForURL(new RegExp(`problem=${id}&`));
      assert.equal(await page.evaluate("document.activeElement.name"), "problem");
      await page.keyboard.press("ArrowDown");
    }
  });
});

describe("from the exported file", () => {
  const folder = mkdtempSync(join(tmpdir(), "holdfast-lab-"));
  before(() => execFileSync(process.execPath, [SERVER, "--export", folder]));
  after(() => rmSync(folder, { recursive: true }));
  for (const { id } of SCENARIOS) test(id, () => use(pathToFileURL(join(folder, "index.html")).href, id));
});
