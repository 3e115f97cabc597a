// Drives the system's Chromium, which can reach nothing but loopback.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { eventually, PATIENCE_MS } from "./mesh.js";

const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-proxy-server",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];
const RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"];
export const WIDE = { width: 1440, height: 900 };
export const NARROW = { width: 360, height: 740 };

export class Browser {
  #problems = [];
  #shared;

  static async launch() {
    const executablePath = process.env.PATH.split(":")
      .map((dir) => join(dir, "chromium"))
      .find(existsSync);
    assert(executablePath, "chromium is not on PATH");
    return Object.assign(new Browser(), { chromium: await chromium.launch({ executablePath, args: FLAGS }) });
  }

  /** Opens a page in a fresh profile. */
  async page(options) {
    const page = await this.chromium.newPage({ viewport: WIDE, ...options });
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("pageerror", (error) => this.#problems.push(error.stack));
    page.on("console", (message) => {
      if (/Content.Security.Policy/i.test(message.text())) this.#problems.push(message.text());
    });
    return page;
  }

  /** Follows the link that `homing console ARGS` prints. */
  async signIn(agent, { args = [], ...options } = {}) {
    const { url } = await eventually(() => agent.json("console", ...args));
    const page = await this.page({ baseURL: new URL(url).origin, ...options });
    await page.goto(url);
    return page;
  }

  /** Returns a page that stays open between tests, because a new profile is slow to start. */
  async sharedPage(agent) {
    this.#shared ??= await this.signIn(agent);
    await this.#shared.setViewportSize(WIDE);
    await this.#shared.emulateMedia({ colorScheme: "light" });
    return this.#shared;
  }

  /** Closes the other pages, and fails if a script threw or the content security policy was violated. */
  async reset() {
    const problems = [...this.#problems];
    for (const context of this.chromium.contexts()) {
      if (context !== this.#shared?.context()) await context.close();
    }
    this.#problems = [];
    assert.deepEqual(problems, []);
  }
}

export const sees = (scope, text) => scope.getByText(text).first().waitFor();
export const press = (scope, name) => scope.getByRole("button", { name, exact: true }).click();
export const rowOf = (page, table, hasText) =>
  page.getByRole("table", { name: table }).getByRole("row").filter({ hasText });

/** Opens a screen, waits for its first proof, and pauses it so that it holds still. */
export async function visit(page, path) {
  const response = await page.goto(path);
  await page.evaluate(() => document.getElementById("live")?.click());
  const proof = page.locator('[data-verify]:not([data-proof=""])').first();
  if (await proof.count()) await sees(proof, /^Verified$/);
  return response;
}

/** Fails if the page or one of its tables scrolls sideways on a laptop or a phone. */
export async function assertFits(page) {
  const before = page.viewportSize();
  for (const width of [1280, 390]) {
    await page.setViewportSize({ ...before, width });
    const cutOff = await page
      .locator("html, .scroll:visible")
      .evaluateAll((boxes) =>
        boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.ariaLabel ?? "the page"),
      );
    assert.deepEqual(cutOff, [], `${page.url()} at ${width} px: ${cutOff}`);
  }
  await page.setViewportSize(before);
}

/** Runs axe-core with all WCAG 2.2 AA rules, or only with the given ones. */
export async function assertAccessible(page, runOnly = RULES) {
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe.source);
  const check = async (runOnly) => {
    const { violations } = await window.axe.run({ runOnly, preload: false, resultTypes: ["violations"] });
    return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
  };
  // An update that is already under way can replace an element in the middle of a run.
  if ((await page.evaluate(check, runOnly)).length > 0)
    assert.deepEqual(await page.evaluate(check, runOnly), []);
}
