// Maintaining a fleet from the browser: names, tags, absent members and earlier policies.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, NARROW, press, sees, visit } from "./support/browser.js";
import { editAnswers } from "./support/busy.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";

const DENY = 'default = "deny"\n';
const RULE = '[[rule]]\ncomment = "<b>Pings"\nfrom = "*"\nto = "*"\nservices = ["ping"]\n';

const names = ["admin", "worker", "spare", "old-1", "old-2"];
const [admin, worker, spare, ...old] = await Promise.all(names.map((name) => mesh.agent(name)));
await admin.run("fleet", "create", "research", "--policy", mesh.file("policy.toml", DENY + RULE));
const { token } = await admin.json("fleet", "invite", "--tag", "worker");
for (const agent of [worker, spare, ...old]) await agent.run("fleet", "join", mesh.file("token", token));
const members = async () => (await admin.json("fleet", "members")).members;
const listed = async (agent) => (await members()).find(({ node_id }) => node_id === agent.id);
await eventually(async () => {
  for (const agent of [worker, spare, ...old]) assert((await listed(agent)).confirmed);
});
cleanUpAfterTests();

const follow = (page, name) => page.getByRole("link", { name, exact: true }).click();

async function assign(page, action, field, value) {
  await page.goto("/agents");
  await follow(page, action);
  await page.getByLabel(field, { exact: true }).fill(value);
  await press(page, action);
}

async function stop(agent) {
  await agent.stop();
  await eventually(async () => assert(!(await listed(agent)).online));
}

test("a member is renamed and retagged, and a bad name changes nothing", async () => {
  const page = await browser.sharedPage(admin);
  await assign(page, "Rename worker", "New name", "<b>x");
  await sees(page.locator("#notice .bad"), '"<b>x" is not a valid name');
  await assign(page, "Rename worker", "New name", "spare");
  await sees(page.locator("#notice .bad"), "has this name");
  await assign(page, "Rename worker", "New name", "gpu-1");
  await sees(page.locator("#notice .good"), "Member worker now has the name gpu-1");
  await assign(page, "Retag gpu-1", "Tags", "tag:gpu, fast");
  await sees(page.locator("#notice .good"), "Member gpu-1 now has tag:fast, tag:gpu");
  const { name, tags } = await listed(worker);
  assert.deepEqual([name, tags], ["gpu-1", ["fast", "gpu"]]);

  await assign(page, "Retag gpu-1", "Tags", "");
  await sees(page, "Member gpu-1 now has no tags");
  await assign(page, "Retag gpu-1", "Tags", "");
  await sees(page, "Member gpu-1 already has no tags");
});

test("a member that is away has its new name at once, and keeps it when it returns", async () => {
  const page = await browser.sharedPage(admin);
  await stop(spare);
  await assign(page, "Rename spare", "New name", "gpu-2");
  await sees(page.locator("#notice .good"), "Member spare now has the name gpu-2");
  assert.equal((await admin.json("resolve", "gpu-2")).node_id, spare.id);
  await spare.start();
  await sees(page.locator(`#agent-${spare.id}`), "gpu-2");
});

test("absent members are listed first, and only those still away are removed", async (t) => {
  const page = await browser.sharedPage(admin);
  // The spare is away too, because its daemon ended with the test that started it.
  for (const agent of old) await stop(agent);
  await page.goto("/agents");
  await press(page, "Find absent members");
  await sees(page, "No member has been away for 30 days");
  await page.getByLabel("Days away").fill("0");
  await press(page, "Find absent members");
  await sees(page, "The number of days is invalid");

  // A test cannot wait for days, so the console gets the daemon's answer for one second.
  let absent = await eventually(async () => {
    const { removed } = await admin.json("api", "/v1/fleets/preview", "--data", '{"away_s": 1}');
    assert.deepEqual(removed.toSorted(), [spare, ...old].map(({ id }) => id).sort());
    return removed;
  });
  t.after(await editAnswers(admin, { "/v1/fleets/preview": (plan) => ({ ...plan, removed: absent }) }));
  await page.goto("/fleet/away?days=30");
  for (const { name } of old) await sees(page.getByRole("table", { name: "Absent members" }), name);
  await assertAccessible(page);

  absent = [old[0].id, worker.id];
  await press(page, "Remove 3 members");
  await sees(page.locator("#notice .good"), "Removed 1 member not seen for 30 days");
  await sees(page, "Skipped 2 members");
  const left = (await members()).map(({ node_id }) => node_id);
  assert.deepEqual(left.sort(), [admin, worker, spare, old[1]].map(({ id }) => id).sort());
});

test("the history says who signed what, and leads back to an earlier policy", async () => {
  const page = await browser.sharedPage(admin);
  const policy = () => admin.json("api", "GET", "/v1/fleets/policy");
  const first = await policy();
  await admin.run("fleet", "policy", "set", mesh.file("deny.toml", DENY));
  await page.goto("/agents");
  await follow(page, "See who signed what");
  const latest = page.getByRole("table", { name: "Signed changes" }).getByRole("row").nth(1);
  for (const text of ["fleet key", `Set policy ${first.version + 1}`, "In force"]) await sees(latest, text);

  await follow(page, `Return to version ${first.version}…`);
  await sees(page.locator(".diff ins"), "<b>Pings");
  assert.deepEqual((await policy()).rules, []);
  await press(page, "Sign and publish");
  await sees(page.locator("#notice .good"), "Signed the new policy");
  const { version, rules } = await policy();
  assert.deepEqual([version, rules], [first.version + 2, first.rules]);
  assert.equal((await page.goto("/policy/edit?earlier=unknown")).status(), 404);
});

test("an expired member is shown as such, and not counted", async (t) => {
  const drop = (member) =>
    member.node_id === old[1].id ? { ...member, confirmed: false, renewable_until: member.since } : member;
  const edit = (list) => ({ ...list, members: list.members.map(drop) });
  t.after(await editAnswers(admin, { "/v1/fleets/members": edit }));
  const page = await browser.sharedPage(admin);
  await page.goto("/agents?filter=dropped");
  await sees(page, "of 3 agents online. 1 expired.");
  await sees(page.locator(`#agent-${old[1].id}`), /^Expired$/);
  assert.equal(await page.locator("tr[id^=agent-]").count(), 1);
  await page.goto("/");
  await sees(page.locator(".heading"), "of 3 agents online. 1 expired.");
});

test("these screens are accessible, and fit a phone", async () => {
  const page = await browser.sharedPage(admin);
  await page.setViewportSize(NARROW);
  for (const screen of ["history", "away?days=7", `rename?id=${worker.id}`, `retag?id=${worker.id}`]) {
    assert.equal((await visit(page, `/fleet/${screen}`)).status(), 200, screen);
    await assertAccessible(page);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), NARROW.width, screen);
  }
});

test("a viewer, a member without the key and a peer read the history and change nothing", async () => {
  const peer = await mesh.agent("peer");
  await peer.befriend(admin, "--allow", "console-admin");
  await eventually(async () => assert(!(await peer.json("console", admin.id)).read_only));
  for (const [agent, ...args] of [[admin, "--read-only"], [worker], [peer, admin.id]]) {
    const page = await browser.signIn(agent, { args });
    await page.goto("/fleet/history");
    await sees(page, "In force");
    assert.equal(await page.getByRole("link", { name: "Return to version" }).count(), 0);
    for (const screen of ["away?days=7", `rename?id=${spare.id}`, `retag?id=${spare.id}`])
      assert.equal((await page.goto(`/fleet/${screen}`)).status(), 403, screen);
  }

  const { url } = await peer.json("url", admin.id, "console-admin");
  const [, csrf] = /name="csrf" value="([^"]+)"/.exec(await (await fetch(`${url}lab`)).text());
  const body = new URLSearchParams({ csrf, fleet: "research", id: spare.id, tags: "admin" });
  const posted = await fetch(`${url}fleet/retag`, { method: "POST", body, redirect: "manual" });
  assert.match(posted.headers.get("location"), /notice=/);
  assert.deepEqual((await listed(spare)).tags, ["worker"]);
});

test("a member of two fleets has one row, and is changed in the fleet that is chosen", async () => {
  await admin.run("fleet", "create", "staging");
  const page = await browser.sharedPage(admin);
  await page.goto("/agents?q=admin");
  const row = page.locator(`#agent-${admin.id}`);
  await sees(row, "choose one of its fleets");
  await sees(page, "All 1");
  await follow(row, "staging");
  await sees(page, "1 of 1 member online");
  await follow(row, "Retag admin");
  await sees(page, "Nothing changes in fleet staging");
});
