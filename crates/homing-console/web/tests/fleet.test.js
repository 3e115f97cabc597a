// Running a fleet from the browser. The tests build on each other, in the order of a fleet's life.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, NARROW, press, rowOf, sees, visit } from "./support/browser.js";
import { edge, editAnswers } from "./support/busy.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";

const DENY = 'default = "deny"\n';
const RULE = '\n# <b>Greetings\n[[rule]]\nfrom = "tag:admin"\nto = "tag:worker"\nservices = ["greet"]\n';
const TEST = '\n[[test]]\nfrom = "tag:admin"\nto = "tag:worker"\nallow = ["greet"]\n';

const [admin, worker, other] = await Promise.all(["admin", "worker", "other"].map((n) => mesh.agent(n)));
await admin.run("fleet", "create", "research", "--policy", mesh.file("policy.toml", DENY));
await worker.run("expose", "--name", "greet", "--", "echo", "hello");
cleanUpAfterTests();

const greet = () => admin.run("connect", "worker.research", "greet");
const policy = async () => (await admin.json("api", "GET", "/v1/fleets/policy")).text;
const follow = (scope, name) => scope.getByRole("link", { name }).first().click();

/** Invites in the browser, and returns the token from the command that the page shows. */
async function invite(page, tag) {
  await page.goto("/agents");
  await page.getByLabel("Tags", { exact: true }).fill(tag);
  await press(page, "Invite");
  return /^homing up --join (\w+)$/.exec(await page.locator("#token").innerText())[1];
}

test("an invited member arrives while its token stays on the page, and nowhere else", async () => {
  const page = await browser.sharedPage(admin);
  const token = await invite(page, "worker");
  await worker.run("fleet", "join", mesh.file("worker.token", token));
  await sees(page.locator(`#agent-${worker.id}`), /^Online$/);
  assert((await page.locator("#token").innerText()).endsWith(token));
  assert(!page.url().includes(token));
  await page.getByLabel("Search", { exact: true }).fill("tag:admin");
  await page.locator(`#agent-${worker.id}`).waitFor({ state: "detached" });
  await page.reload();
  assert(!(await page.content()).includes(token));

  await page.getByLabel("Uses", { exact: true }).fill("many");
  await press(page, "Invite");
  await sees(page, "The number of uses is invalid");

  await page.goto("/");
  await sees(page.locator("#card-recent-changes"), "worker joined research");
});

test("a denied call is in the log and on the map, whose edge leads to the explanation", async () => {
  const page = await browser.sharedPage(admin);
  await page.goto("/calls?denied=true&service=greet");
  await eventually(() => assert.rejects(greet(), /policy_denied/));
  await sees(rowOf(page, "Calls", "worker"), /^Denied$/);

  await follow(page, "Failed");
  await sees(page, "homing calls --service greet --failed");
  assert.equal(await rowOf(page, "Calls", "Denied").count(), 0);

  await page.goto("/map");
  await sees(rowOf(page, "Edges", "greet"), /\d denied/);
  await page.locator("svg a.denied text").first().click();
  await sees(page, "The call fails at this step: rule");
});

test("a crowded map has a row for each tag, which opens to its members", async (t) => {
  const agent = (tag, n) => ({ node_id: String(n).padStart(64, "0"), name: `${tag}-${n}`, tags: [tag] });
  const call = (_, n) => edge(agent("gpu", n), agent("db", 99), "5432", 100, n === 37 ? 4 : 0);
  const edges = Array.from({ length: 40 }, call);
  t.after(await editAnswers(admin, { "/v1/calls/map": (map) => ({ ...map, edges }) }));
  const page = await browser.sharedPage(admin);
  const labels = () => page.locator("svg.roomy .label").allTextContents();
  await visit(page, "/map");
  assert.deepEqual(await labels(), ["tag:gpu", "db-99"]);
  await sees(page.locator("svg a.denied"), /^✕ 4$/);

  await page.locator("svg.roomy .label").first().click();
  await sees(page, /^25 agents$/);
  assert((await labels()).includes("gpu-37"));
});

test("a confirmed member has no end, even before its own certificate says so", async (t) => {
  const confirm = (member) => ({ ...member, confirmed: true, renewable_until: member.expires });
  const edit = (list) => ({ ...list, members: list.members.map(confirm) });
  t.after(await editAnswers(admin, { "/v1/fleets/members": edit }));
  const page = await browser.sharedPage(admin);
  await page.goto(`/agents/${worker.id}`);
  await sees(page.locator("#card-member-of-research"), "when it is removed");
});

test("the editor shows the diff and the tests, refuses a stale draft, and signs", async () => {
  const page = await browser.sharedPage(admin);
  await page.goto("/policy");
  await follow(page, "Edit the policy");
  const editor = page.getByLabel("Policy as TOML");
  assert.equal(await editor.inputValue(), DENY);
  await editor.fill(DENY + TEST);
  await press(page, "Preview");
  await sees(page, "test 1 fails");
  assert.equal(await page.getByRole("button", { name: "Sign and publish" }).count(), 0);

  const draft = DENY + RULE + TEST;
  await editor.fill(draft);
  await press(page, "Preview");
  await sees(page, "1 test passed");
  await sees(page.locator(".diff ins"), 'services = ["greet"]');
  await assertAccessible(page);

  const meanwhile = `${DENY}[[rule]]\nfrom = "*"\nto = "*"\nservices = ["ping"]\n`;
  await admin.run("fleet", "policy", "set", mesh.file("meanwhile.toml", meanwhile));
  await press(page, "Sign and publish");
  await sees(page, "The policy changed while you were editing");
  await sees(page.locator(".diff del"), 'services = ["ping"]');
  assert.equal(await policy(), meanwhile);
  assert.equal(await editor.inputValue(), draft);

  await page.getByRole("button", { name: "Continue from version" }).click();
  await sees(page, "1 test passed");
  await editor.fill(`${draft}# unseen\n`);
  await press(page, "Sign and publish");
  await sees(page, "Not signed, because the text changed");
  await press(page, "Sign and publish");
  await sees(page, "Signed the new policy");
  await sees(rowOf(page, "Policy", "greet"), "<b>Greetings");

  assert.equal(await eventually(greet), "hello\n");
  await page.goto("/calls?service=greet");
  await sees(rowOf(page, "Calls", "worker"), /^Served$/);
});

test("the log shows only the failed calls, also while a filter is typed", async () => {
  await worker.run("expose", "rm", "greet");
  await worker.run("expose", `unix:${mesh.dir}/down.sock`, "--name", "greet", "--tcp");
  await assert.rejects(greet());
  const page = await browser.signIn(worker);
  await page.goto("/calls?failed=true");
  await page.getByLabel("Service", { exact: true }).fill("greet");
  await sees(page, "homing calls --service greet --failed");
  await sees(rowOf(page, "Calls", "admin"), /^Failed$/);
  assert.equal(await rowOf(page, "Calls", /Served|Denied/).count(), 0);
  const { calls } = await worker.json("calls", "--failed");
  assert.deepEqual(new Set(calls.map(({ outcome }) => outcome)), new Set(["failed"]));

  await worker.run("expose", "rm", "greet");
  await worker.run("expose", "--name", "greet", "--", "echo", "hello");
  await eventually(greet);
});

test("the fleet's screens are accessible, and fit a phone", async () => {
  const page = await browser.sharedPage(admin);
  await page.setViewportSize(NARROW);
  for (const path of [
    "/agents",
    "/policy",
    "/calls",
    "/map",
    "/explain?from=admin&to=worker&service=greet",
  ]) {
    assert.equal((await visit(page, path)).status(), 200, path);
    await assertAccessible(page);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), NARROW.width, path);
  }
  await visit(page, "/calls");
  assert(await page.locator(".calls .scroll").evaluate((box) => box.scrollWidth <= box.clientWidth));
});

test("nobody else can invite or sign, and no peer reads the calls", async () => {
  const keyless = await browser.signIn(worker);
  await keyless.goto("/agents");
  await sees(keyless, "this agent has no signing key for fleet research");
  assert.equal(await keyless.getByRole("button", { name: "Invite" }).count(), 0);
  const viewer = await browser.signIn(admin, { args: ["--read-only"] });
  assert.equal((await viewer.goto("/policy/edit")).status(), 403);

  await other.befriend(admin, "--allow", "console-admin");
  await eventually(async () => assert(!(await other.json("console", admin.id)).read_only));
  const remote = await browser.signIn(other, { args: [admin.id] });
  await remote.goto("/agents");
  await sees(remote, "You cannot invite here");
  await remote.getByRole("link", { name: "Remove worker" }).waitFor();

  // The agent that is shown refuses too, whatever the peer's own daemon does.
  const { url } = await other.json("url", admin.id, "console-admin");
  const lab = await eventually(async () => {
    const response = await fetch(`${url}lab`);
    assert.equal(response.status, 200);
    return response.text();
  });
  for (const path of ["calls", "map", "tools", "explain", "policy/edit", "v1/calls", "v1/calls/map"])
    assert.equal((await fetch(url + path)).status, 403, path);
  const invitations = async () => (await admin.json("fleet", "show")).invitations.length;
  const before = await invitations();
  const [, csrf] = /name="csrf" value="([^"]+)"/.exec(lab);
  const form = new URLSearchParams({ csrf, validity: "1h" });
  const posted = await fetch(`${url}invite`, { method: "POST", body: form, redirect: "manual" });
  assert.match(posted.headers.get("location"), /notice=/);
  assert.equal(await invitations(), before);
});

test("an invitation is extended, and revoking it removes the members that it names", async () => {
  const page = await browser.sharedPage(admin);
  // A member watches its token file, so the worker's must not be reused.
  await other.run("fleet", "join", mesh.file("guest.token", await invite(page, "guest")));
  // Its grant keeps it in the list without a membership.
  const membership = page.locator(`#agent-${other.id}`).getByRole("link", { name: "research" });
  await membership.waitFor();
  const row = rowOf(page, "Invitations", "tag:guest");
  await follow(row, "Extend invitation");
  await sees(page, "What will happen");
  await page.getByLabel("Valid for").fill("never");
  await page.getByRole("button", { name: "Extend invitation" }).click();
  await sees(page, "Extended invitation");
  await sees(row, /^never$/);

  await follow(row, "Revoke invitation");
  await sees(page.locator(".callout", { hasText: "This removes 1 known member" }), "other");
  await assertAccessible(page);
  await page.getByRole("button", { name: "Revoke invitation" }).click();
  await sees(page, "which removed 1 known member");
  await sees(row, /^Revoked$/);
  await membership.waitFor({ state: "detached" });
});

test("removing a member closes its invitation", async () => {
  const page = await browser.sharedPage(admin);
  await page.goto("/agents");
  await follow(page, "Remove worker");
  await sees(page, "Its invitation is closed too");
  await press(page, "Remove worker");
  await sees(page, "Removed worker from the fleet");
  await sees(rowOf(page, "Invitations", "worker"), /^Closed$/);
  await assert.rejects(greet());
});

test("a trusted relay is revoked as stolen", async () => {
  await admin.run("fleet", "relay", "trust");
  const page = await browser.sharedPage(admin);
  await page.goto("/agents?filter=untrusted");
  await sees(page.locator(`#agent-${mesh.relay.id}`), /^Relay$/);
  await follow(page, "Revoke relay");
  await page.getByLabel("Its key was stolen").check();
  await assertAccessible(page);
  await page.getByRole("button", { name: "Revoke relay" }).click();
  await sees(page, "as stolen");
  assert.deepEqual((await admin.json("fleet", "show")).delegates, []);
});
