// What an administrator learns about the calls and tools of other members.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, assertFits, NARROW, press, rowOf, sees, visit } from "./support/browser.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { buildFleet, MISTAKEN, POLICY } from "./support/fleet.js";
import { eventually } from "./support/mesh.js";

const members = await buildFleet(mesh);
const { planner } = members;
cleanUpAfterTests();

async function open(path) {
  const page = await browser.sharedPage(planner);
  await page.goto(path);
  return page;
}

test("the card of a member without a link is shown", async () => {
  const details = () => members["worker-3"].json("api", "GET", "/v1/agents/notes-1.research");
  await eventually(async () => assert.equal((await details()).card?.name, "Notes"));
  await sees(await open("/agents/notes-1.research"), "Keeps the team's notes.");
});

test("the overview counts the denials of the whole fleet, and names the tool", async () => {
  const page = await open("/");
  await sees(page.locator(".tiles > div", { hasText: "in the fleet" }), /^7$/);
  await sees(rowOf(page, "Denied calls", "delete_all"), "to worker-1, worker-2 (research default)");
});

test("the map groups by tag, shows failures, and explains the tool that was denied", async () => {
  const page = await open("/map");
  await sees(page.locator("svg.roomy a.failed"), /^! \d/);
  await sees(page.locator("svg.roomy"), /^tag:worker$/);
  await sees(rowOf(page, "Edges", /worker-1.*search-1/), /^1$/);
  await page.getByRole("link", { name: "tag:worker to notes-1 mcp: 3 calls denied" }).click();
  await sees(page, "The call fails at this step: rule");
  assert.equal(await page.getByLabel("Tool", { exact: true }).inputValue(), "delete_all");
  await open("/map?only=failed");
  assert.deepEqual(await page.locator("svg.roomy .label").allTextContents(), ["tag:search", "db-1"]);
});

test("each tool is listed once with its replicas, and the arrow keys lead to it", async () => {
  const page = await open("/tools");
  await sees(rowOf(page, "Tools", "a <cite> element"), "search-1, search-2");
  await sees(rowOf(page, "Tools", "Deletes every note"), "3 denied");
  await sees(rowOf(page, "Denied calls", "to search-1"), "mcp on notes-1");
  await page.getByLabel("Search", { exact: true }).fill("abstracts");
  await rowOf(page, "Tools", "delete_all").waitFor({ state: "detached" });
  await page.keyboard.press("ArrowDown");
  await sees(page.locator(":focus"), "search-1");
  await page.keyboard.press("ArrowUp");
  await page.locator("#q:focus").waitFor();
  await eventually(async () => {
    const { edges } = await planner.json("calls", "map");
    assert(!edges.some(({ from }) => from.name === "planner"), "a list is not a call");
  });
});

test("the log has a row for each tool call, and none for its session", async () => {
  const page = await browser.signIn(members["worker-3"]);
  await page.goto("/calls?service=mcp");
  await sees(page, "tool cite");
  assert.equal(await rowOf(page, "Calls", "search-1").count(), 2);
});

test("these screens are accessible, and a phone shows both sides of the map", async () => {
  const page = await browser.sharedPage(planner);
  await page.setViewportSize(NARROW);
  for (const path of ["/", "/tools", "/map"]) {
    await visit(page, path);
    await assertAccessible(page);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), NARROW.width, path);
  }
  for (const label of await page.locator("svg.compact .label").all()) {
    const { x, width } = await label.boundingBox();
    assert(x >= 0 && x + width <= NARROW.width);
  }
});

test("no table of a fleet is cut off on a laptop or a phone", async () => {
  const page = await browser.sharedPage(planner);
  const paths = ["/", "/agents", "/services", "/tools", "/calls", "/map", "/policy", "/audit"];
  for (const path of [...paths, "/fleet/history"]) {
    await visit(page, path);
    await assertFits(page);
  }
});

test("a preview names an unknown service and the callers that it cuts off", async () => {
  const page = await open("/policy/edit");
  await page.getByLabel("Policy as TOML").fill(MISTAKEN);
  await press(page, "Preview");
  await sees(page, "Rule 5 lists plnas, which none of its hosts is known to offer");
  await sees(page, "would cut off worker-2, worker-3 from plans on planner");
  await sees(page, 'would cut off worker-2 from the tool "add_note" of mcp on notes-1');
  await page.getByLabel("Policy as TOML").fill(POLICY.replace('["GET"]', '["HEAD"]'));
  await press(page, "Preview");
  await sees(page, "may cut off worker-2, worker-3 from plans");
});

test("the creator's own invitation is not offered for revoking", async () => {
  const page = await open("/agents");
  await sees(page, "planner created the fleet");
  assert.equal(await rowOf(page, "Invitations", "admin").count(), 0);
});

test("tools that the admin may not call are known from the calls of others", async () => {
  const closed = POLICY.replace('["*", "console"]', '["console"]');
  await planner.run("fleet", "policy", "set", mesh.file("closed.toml", closed));
  await sees(rowOf(await open("/tools"), "Tools", "read_note"), "Seen in calls");
});

test("the only server of a tag is down although others have its name", async () => {
  await members["notes-1"].stop();
  await sees(rowOf(await open("/"), "Failures", "mcp on tag:notes"), /^Down$/);
  await sees(rowOf(await open("/"), "Failures", "mcp on tag:notes"), "notes-1 is offline");
});
