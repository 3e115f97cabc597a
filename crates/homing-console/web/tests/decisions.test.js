// Decisions made in the browser, and their effects on real daemons.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, press, sees, visit } from "./support/browser.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";

const owner = await mesh.agent("owner");
const trustIn = async (peer) => (await owner.json("trust", "show", peer.id)).trust;
cleanUpAfterTests();

test("a request appears, is approved, lets a call through, and its audit entry verifies", async () => {
  const caller = await mesh.agent("caller");
  await owner.run("expose", "--name", "greet", "--", "echo", "hello");
  const page = await browser.signIn(owner);
  const heading = await page.locator("h1").elementHandle();
  await caller.ask(owner, "--reason", "nightly reports");
  await sees(page, "nightly reports");
  await assert.rejects(caller.run("connect", owner.id, "greet"));

  await page.getByRole("button", { name: "Approve caller" }).press("Enter");
  await sees(page, "Approved caller");
  assert(await heading.evaluate((node) => node.isConnected), "the page was updated in place");
  assert.equal(await eventually(() => caller.run("connect", owner.id, "greet")), "hello\n");

  await page.getByRole("link", { name: "Audit", exact: true }).click();
  const row = page.getByRole("row").filter({ hasText: "pending → mutual" });
  await sees(row, /^Verified$/);
  await sees(row.locator(".actor"), "owner");
  await row.getByRole("link").click();
  await sees(page.locator(".verdict"), /^Verified$/);

  const editor = page.getByLabel("Proof bundle");
  const proof = await editor.inputValue();
  await editor.fill(proof.replace(/index \d+/, "index 0"));
  await sees(page.locator(".callout.bad"), "Failed: Inclusion");
  await assertAccessible(page);
  await editor.fill(await owner.run("audit", "prove", "0"));
  await sees(page.locator(".callout.bad"), "Failed: Displayed values");

  await page.goto(`/agents/${caller.id}`);
  await page.getByLabel("Allowed services").fill("ping");
  await press(page, "Update access");
  await sees(page, "Updated the access of caller");
  assert.deepEqual((await trustIn(caller)).allowed, ["ping"]);
  await page.locator("summary").click();
  await press(page, "Revoke caller");
  await sees(page, "Revoked trust in caller");
  assert.equal((await trustIn(caller)).state, "revoked_by_us");
});

test("many requests are approved with one scope and expiry, but not one that arrives later", async () => {
  const [a, b, late] = await Promise.all(["a", "b", "late"].map((name) => mesh.agent(name)));
  await Promise.all([a.ask(owner), b.ask(owner)]);
  const page = await browser.signIn(owner);
  await page.getByLabel("Select all").check();
  await page.getByLabel("Allowed services").fill("mcp, 8080");
  await page.getByLabel("Expires after").fill("soon");
  await press(page, "Approve selected");
  await sees(page, "The expiry is invalid");
  await page.getByLabel("Expires after").fill("30d");
  await late.ask(owner);
  await page.getByLabel("Select late").waitFor();
  await page.keyboard.press("Enter");
  await sees(page, /Approved (a, b|b, a)$/);
  for (const { allowed, expires } of [await trustIn(a), await trustIn(b)]) {
    assert.deepEqual(allowed, ["8080", "mcp"]);
    assert.equal(Math.round((Date.parse(expires) - Date.now()) / 86_400_000), 30);
  }
  await press(page, "Reject late");
  await sees(page, "Rejected late");
  assert.equal((await trustIn(late)).state, "rejected_by_us");
});

test("a request shows its limits, and its button goes stale when they are dropped", async () => {
  const peer = await mesh.agent("limited");
  await peer.ask(owner, "--service", "mcp", "--tool", "lookup");
  const page = await browser.signIn(owner, { javaScriptEnabled: false });
  await sees(page, "lookup");
  await peer.run("handshake", owner.id, "--allow", "mcp", "--no-limits");
  await eventually(async () => assert.doesNotMatch(await owner.run("pending"), /lookup/));
  await press(page, "Approve limited");
  await sees(page, "has changed or was already decided");
  assert.equal((await trustIn(peer)).state, "pending");
  await owner.run("reject", peer.id);
});

test("an old page cannot change access that has changed since", async () => {
  const peer = await mesh.agent("narrowed");
  await peer.ask(owner, "--allow", "ping,web");
  await owner.run("approve", peer.id);
  const page = await browser.signIn(owner, { javaScriptEnabled: false });
  await page.goto(`/agents/${peer.id}`);
  await owner.run("approve", peer.id, "--allow", "ping");
  await page.getByLabel("Allowed services").fill("web");
  await press(page, "Update access");
  await sees(page, "was changed while you were reviewing it");
  assert.deepEqual((await trustIn(peer)).allowed, ["ping"]);
});

test("without JavaScript the approve button works, but only for the terms that were shown", async () => {
  const peer = await mesh.agent("plain");
  await peer.ask(owner, "--allow", "ping");
  const page = await browser.signIn(owner, { javaScriptEnabled: false });
  await peer.run("handshake", owner.id, "--allow", "database");
  await eventually(async () => assert.match(await owner.run("pending"), /database/));
  await press(page, "Approve plain");
  await sees(page, "has changed or was already decided");
  assert.equal((await trustIn(peer)).state, "pending");
  await press(page, "Approve plain");
  await sees(page, "Approved plain");
  assert.equal((await trustIn(peer)).state, "mutual");
});

test("a stranger with a member's name is flagged, and approved only after a confirmation", async () => {
  const admin = await mesh.agent("keeper");
  await admin.run("fleet", "create", "research");
  const stranger = await mesh.agent("keeper", { HOMING_HOME: `${mesh.dir}/stranger` });
  await stranger.ask(admin);
  const page = await browser.signIn(admin);
  await sees(page, "Claims a member's name");
  assert.equal(await page.locator(".requests input, .requests .primary").count(), 0);
  await page.locator(".requests summary").click();
  await page.locator(".requests .danger").click();
  await page.locator("#notice .good").waitFor();
  assert.equal((await admin.json("trust", "show", stranger.id)).trust.state, "mutual");
});

test("a reference is verified and renewed", async () => {
  const before = await owner.json("publish", "models/current", "/ipfs/bafkqaaa");
  const page = await browser.signIn(owner);
  await visit(page, "/references");
  await press(page, "Renew models/current");
  await sees(page, "Renewed models/current");
  assert((await owner.json("ref", "list")).references[0].expires > before.expires);
});

test("the page keeps its facts and says so when the daemon goes away", async () => {
  const agent = await mesh.isolated("leaving");
  const page = await browser.signIn(agent);
  await agent.stop();
  await sees(page.getByRole("alert"), "The console is not responding");
  await sees(page.locator("h1"), "Overview");
  await assertAccessible(page);
});
