// Every screen, filled with awkward text: accessibility, small screens, size, and no JavaScript.

import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { assertAccessible, assertFits, NARROW, sees, visit } from "./support/browser.js";
import { crowdName, startCrowd } from "./support/crowd.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";
import { buildScene, challenge, runPlan, SCREENS } from "./support/scene.js";

const MARKUP = `"><img src=x id=injected><script>throw 1</script>`;
const AWKWARD = `${MARKUP}\u202eשלום\u200f`;
const texts = { title: AWKWARD, description: AWKWARD.padEnd(10_000, "W"), reason: AWKWARD.padEnd(260, "W") };
const { planner, indexer, worker } = await buildScene(mesh, texts);
cleanUpAfterTests();

/** A fact that each screen must show. */
const FACTS = {
  overview: MARKUP,
  agents: "indexer",
  agent: MARKUP,
  services: "No service is exposed",
  others: MARKUP,
  references: "200.0 kB",
  reference: "/ipfs/",
  audit: "pending → mutual",
  "audit-entry": "signed root",
  verify: "Proof bundle",
  dht: "kademlia mode",
  "dht-lookup": "No record found",
  network: "of 1 configured",
  lab: "churn resistance",
  settings: "dht.server",
};

test("a lab plan runs from the form to its report", async () => {
  const page = await browser.sharedPage(planner);
  await runPlan(page);
  await sees(page, "homing lab plan --agents=150");
});

test("an agent's screen shows its attestation verdict and a URL for each service", async () => {
  const page = await browser.sharedPage(planner);
  await page.goto(SCREENS.agent);
  await sees(page, `${planner.info.gateway.url}/@indexer/search/`);
  await challenge(planner, indexer);
  await sees(page.locator("#card-attestation"), /^Rejected$/);
});

test("a peer that failed attestation is marked on every screen, and never green", async () => {
  const page = await browser.sharedPage(planner);
  await challenge(planner, indexer);
  for (const path of ["/", "/agents", "/network", SCREENS.agent]) {
    await page.goto(path);
    await sees(page, "Failed attestation");
    const mentions = page.locator("tr, .pills li, g").filter({ hasText: "indexer" });
    assert.equal(await mentions.and(page.locator(".good, :has(.good)")).count(), 0, path);
  }
});

test("the overview and the list count the same agents, without relays or strangers", async () => {
  const page = await browser.sharedPage(planner);
  await page.goto("/");
  await sees(page.locator(".heading"), "3 of 3 agents online");
  await sees(page.locator("#card-fleet-research"), "2 of 2 members online");
  await sees(page.locator("#card-ending-soon"), "indexer");
  await page.goto("/agents");
  for (const text of ["3 of 3 agents online", "All 3", "Online 3"]) await sees(page, text);
  await sees(page.locator(`#agent-${indexer.id}`), "It may use");
  const filters = {
    "": ["indexer", "planner", "worker-1"],
    "fleet=research": ["planner", "worker-1"],
    "fleet=res": [],
    "filter=away": [],
    "filter=untrusted": ["reporter", "relay"],
    "tag=worker": ["worker-1"],
    "tag=work": [],
    "filter=online&sort=name": ["indexer", "planner", "worker-1"],
  };
  for (const [query, names] of Object.entries(filters)) {
    await eventually(async () => {
      await page.goto(`/agents?${query}`);
      assert.deepEqual(await page.locator("#agent-table .name").allInnerTexts(), names);
    });
  }
  await page.setViewportSize({ width: 1260, height: 900 });
  assert(await page.locator("#agent-table").evaluate((box) => box.scrollWidth <= box.clientWidth));
});

test("a member's services are listed with their state, and its screen says who may use them", async () => {
  const page = await browser.sharedPage(planner);
  await worker.run("expose", "--name", "ssh", "--", "cat");
  await page.goto("/services");
  await sees(page.getByRole("row").filter({ hasText: "ssh" }), "1 of 1");
  await page.goto(`/agents/${worker.id}`);
  await sees(page.locator("#card-member-of-research"), /^worker$/);
  await sees(page.locator("#card-identity"), /^homing \d/);
  const services = page.locator("#card-services");
  await sees(services, "homing connect worker-1.research/ssh");
  await sees(services, /^Denied$/);
  assert.doesNotMatch(await services.innerText(), /http:/);
});

for (const [name, path] of Object.entries(SCREENS)) {
  test(`${name} fits, and is accessible when wide and light and when narrow and dark`, async () => {
    const page = await browser.sharedPage(planner);
    assert.equal((await visit(page, path)).status(), 200);
    await assertAccessible(page);
    await assertFits(page);
    await page.setViewportSize(NARROW);
    await page.emulateMedia({ colorScheme: "dark" });
    await assertAccessible(page, [
      "color-contrast",
      "target-size",
      "link-in-text-block",
      "scrollable-region-focusable",
    ]);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), NARROW.width);
  });
}

test("without JavaScript, every screen shows its facts as text, its command and its JSON", async () => {
  const page = await browser.signIn(planner, { javaScriptEnabled: false });
  for (const [name, path] of Object.entries(SCREENS)) {
    // Cards and lookups depend on the network, so a fact can be missing at first.
    const { response, text } = await eventually(async () => {
      const response = await page.goto(path);
      const text = await page.locator("main").innerText();
      assert(text.includes(FACTS[name]), `${name}: ${text}`);
      return { response, text };
    });
    assert.doesNotMatch(text, /\u202e|W{500}|Verified/);
    assert.equal(await page.locator("#injected").count(), 0);
    assert(gzipSync(await response.body()).length < 50_000, name);
    await sees(page.locator("#sources"), /^homing /);
    for (const link of await page.locator("#sources a").all()) {
      const json = await page.request.get(await link.getAttribute("href"));
      assert(json.ok() && (await json.json()).schema, json.url());
    }
  }
});

test("a new agent's screens say what to do next, and bad input says what is wrong", async () => {
  const page = await browser.signIn(await mesh.isolated("new", { HOMING_DHT_ENABLED: "false" }));
  const states = [
    ["/", 200, "No trusted agents yet"],
    ["/services", 200, "homing expose 8080"],
    ["/references", 200, "homing publish NAME"],
    ["/network", 200, "homing relay serve"],
    ["/dht", 200, "The DHT is off"],
    [`/agents?q=${encodeURIComponent(texts.description)}`, 200, "No agent matches"],
    ["/agents?filter=x", 400, "The filter must be"],
    [`/agents/${encodeURIComponent(AWKWARD)}`, 400, "not a valid name"],
    ["/audit/99999", 404, "homing audit log"],
  ];
  for (const [path, status, text] of states) {
    assert.equal((await page.goto(path)).status(), status, path);
    await sees(page, text);
    assert.equal(await page.locator("#injected").count(), 0);
  }
  await assertAccessible(page);
});

test("a long table scrolls with few rows in the document, and has pages without JavaScript", async () => {
  const hub = await startCrowd(mesh, 450);
  const page = await browser.signIn(hub);
  await page.goto("/agents");
  await sees(page, "1 of 1 agent online");
  await page.getByRole("link", { name: "Relays and strangers 450" }).click();
  await page.waitForURL(/untrusted/);
  await page.getByRole("link", { name: crowdName(1) }).press("ArrowDown");
  await sees(page.locator(":focus"), crowdName(2));
  await page.locator("#agent-table").evaluate((box) => box.scrollTo(0, box.scrollHeight));
  await sees(page.locator('[aria-rowindex="451"]'), crowdName(450));
  assert((await page.locator("tr").count()) < 60);
  await page.setViewportSize(NARROW);
  await eventually(async () => {
    await page.locator("#agent-table").evaluate((box) => box.scrollTo(0, box.scrollHeight));
    assert(await page.locator("#agent-table").evaluate((box) => box.scrollTop > 440 * 150));
  });
  await sees(page.locator('[aria-rowindex="451"]'), crowdName(450));
  await page.keyboard.press("Control+k");
  await page.keyboard.insertText("agent-0033");
  await sees(page.locator('[aria-rowindex="2"]'), crowdName(330));
  assert.equal(await page.evaluate(() => location.search), "?q=agent-0033&filter=untrusted");

  const plain = await browser.signIn(hub, { javaScriptEnabled: false });
  await plain.goto("/agents?filter=untrusted");
  await plain.getByRole("link", { name: "Next" }).click();
  await sees(plain, crowdName(200));
  await sees(plain, "<b>spot");
});
