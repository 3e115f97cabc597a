// Lending a service to an agent outside the fleet, and ending the share.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, assertFits, press, rowOf, sees } from "./support/browser.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";
import { createFleet } from "./support/scene.js";

const [owner, worker, guest] = await Promise.all(["owner", "worker", "guest"].map((it) => mesh.agent(it)));
await createFleet(owner, worker, "console-admin");
for (const name of ["docs", "notes"]) await owner.run("expose", "--name", name, "--", "echo", name);
cleanUpAfterTests();

const lent = async () => (await owner.json("share", "list")).lent;

/** Submits the form, and returns the page. */
async function lend(agent, service, expiry = "") {
  const page = await browser.signIn(agent, { permissions: ["clipboard-read", "clipboard-write"] });
  await page.goto("/services");
  await page.getByLabel("Service to lend").selectOption(service);
  await page.getByLabel("Expires after").fill(expiry);
  await press(page, "Lend");
  return page;
}

async function end(page, name) {
  await page.locator("summary", { hasText: name }).click();
  await press(page, `End ${name}`);
  await sees(page, `Ended ${name}`);
}

test("a service is lent with the copied line, until its share is ended", async () => {
  const page = await lend(owner, "notes", "7d");
  await press(page, "Copy the line");
  await page.locator(".copied").waitFor();
  const line = await page.evaluate(() => navigator.clipboard.readText());
  assert.doesNotMatch(await page.locator("#notice").innerText(), /this network only/);
  await guest.run(...line.split(" ").slice(1));
  assert.equal(await eventually(() => guest.run("connect", owner.id, "notes")), "notes\n");
  await sees(rowOf(page, "Shares", "guest"), "in 7d");
  await assertAccessible(page);
  await assertFits(page);

  await end(page, "notes for guest");
  await assert.rejects(guest.run("connect", owner.id, "notes"));
});

test("ending an unused line leaves the other lines of its service", async () => {
  const { share: kept } = await owner.json("share", "docs");
  const { share: ended } = await owner.json("share", "docs");
  const page = await browser.signIn(owner);
  await page.goto("/services");
  await end(page, `docs for line ${ended.id}`);
  const unused = (await lent()).filter((share) => share.state === "unused").map((share) => share.id);
  assert.deepEqual(unused, [kept.id]);
});

test("the map names a borrower, and takes it for no member", async () => {
  await guest.run("borrow", (await owner.json("share", "docs")).line.split(" ").at(-1));
  await eventually(() => guest.run("connect", owner.id, "docs"));
  const page = await browser.signIn(owner);
  await page.goto("/map");
  await sees(rowOf(page, "Edges", "docs"), "guest");
  assert.doesNotMatch(await page.locator("main").innerText(), /Not allowed by the policy|\[\[rule/);
  assert.deepEqual((await guest.json("calls", "map")).missing, []);
});

test("a line without a relay is said to work on this network only, and a bad end is refused", async () => {
  const alone = await mesh.isolated("alone");
  await alone.run("expose", "--name", "docs", "--", "cat");
  await sees(await lend(alone, "docs", "soon"), "The expiry is invalid");
  await sees(await lend(alone, "docs"), "This line works on this network only");
});

test("a choice does not pass to another service when the list changes", async () => {
  const page = await browser.signIn(owner);
  await page.goto("/services");
  const list = page.getByLabel("Service to lend");
  await list.selectOption("docs");

  await owner.run("expose", "--name", "archive", "--", "echo", "archive");
  await list.locator("option[value=archive]").waitFor({ state: "attached" });
  assert.equal(await list.inputValue(), "docs");

  await list.selectOption("archive");
  await owner.run("expose", "rm", "archive");
  await list.locator("option[value=archive]").waitFor({ state: "detached" });
  assert.equal(await list.inputValue(), "");
});

test("a double click lends once", async () => {
  const before = (await lent()).length;
  const page = await browser.signIn(owner);
  await page.goto("/services");
  await page.getByLabel("Service to lend").selectOption("docs");
  await page.getByRole("button", { name: "Lend", exact: true }).dblclick();
  await page.getByRole("button", { name: "Copy the line" }).waitFor();

  const unused = (await lent()).filter((share) => share.state === "unused");
  assert.equal((await lent()).length, before + 1);
  await owner.run("share", "end", unused.at(-1).id);
});

test("a read-only console, a peer's console and a form without its token change no share", async () => {
  await owner.run("share", "docs");
  const ids = async () => (await lent()).map((share) => share.id);
  const before = await ids();
  const viewer = await browser.signIn(owner, { args: ["--read-only"] });
  await viewer.goto("/services");
  await rowOf(viewer, "Shares", "Unused").first().waitFor();
  assert.equal(await viewer.locator("#card-shares form").count(), 0);

  const remote = await browser.signIn(worker, { args: [owner.id] });
  await remote.goto("/lab");
  const csrf = await remote.locator("[name=csrf]").first().inputValue();
  assert.equal((await remote.request.get("/v1/shares")).status(), 403);
  for (const [page, token, refusal] of [
    [viewer, "", /read-only/],
    [await browser.signIn(owner), "guess", /CSRF token/],
    [remote, csrf, /not available from another agent/],
  ]) {
    for (const path of ["/share", "/share/end"]) {
      const response = await page.request.post(path, { form: { csrf: token, id: "docs", service: "docs" } });
      assert.match(await response.text(), refusal);
    }
  }
  assert.deepEqual(await ids(), before);
});
