// Who gets into the console, on loopback and through the tunnel.

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { assertAccessible, press, sees, visit } from "./support/browser.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";
import { createFleet } from "./support/scene.js";

const owner = await mesh.agent("owner");
cleanUpAfterTests();

/** Returns a function that sends requests to one port or socket; those with a body are POSTs. */
function client(target, defaults = {}) {
  return async (path, headers = {}, body = undefined) => {
    const options = {
      ...target,
      path,
      method: body ? "POST" : "GET",
      headers: { ...defaults, ...headers },
      agent: false,
    };
    const [response] = await once(http.request(options).end(body), "response");
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  };
}

async function signIn(agent, ...flags) {
  const { hostname, port, pathname, search } = new URL((await agent.json("console", ...flags)).url);
  const anonymous = client({ hostname, port });
  const [cookie] = (await anonymous(pathname + search)).headers["set-cookie"];
  return {
    anonymous,
    cookie,
    link: pathname + search,
    send: client({ hostname, port }, { cookie: cookie.split(";")[0] }),
  };
}

async function forward(peer, service) {
  const socketPath = join(mesh.dir, `${service}.sock`);
  peer.spawn("forward", `unix:${socketPath}`, `${owner.id}:${service}`);
  await eventually(() => assert(existsSync(socketPath)));
  const send = client({ socketPath }, { host: "localhost:9000" });
  await eventually(async () => assert.equal((await send("/")).status, 200));
  return send;
}

async function assertGuarded(send) {
  const [, csrf] = /name="csrf" value="([^"]+)"/.exec((await send("/lab")).body);
  const form = `csrf=${csrf}&back=//elsewhere.invalid`;
  assert.match((await send("/approve", {}, form)).headers.location, /^\/\?notice=/);
  assert.equal((await send("/approve", {}, "csrf=guess")).status, 403);
  const foreign = [
    { host: "rebound.invalid" },
    { host: "127.0.0.1.rebound.invalid" },
    { origin: "http://127.0.0.1:1" },
    { origin: "null" },
    { "sec-fetch-site": "same-site" },
    { "sec-fetch-site": "cross-site" },
  ];
  for (const headers of foreign) {
    assert.equal((await send("/v1/info", headers)).status, 403, JSON.stringify(headers));
    assert.equal((await send("/approve", headers, form)).status, 403, JSON.stringify(headers));
  }
  assert.equal((await send("/v1/approve", { "content-type": "text/plain" }, "{}")).status, 403);
  for (const path of ["/v1/inbox", "/v1/agents/../inbox", "/v1/fleets/export"])
    assert.equal((await send(path)).status, 403);
  for (const path of ["/v1/stop", "/v1/services", "/v1/console"]) {
    assert.equal((await send(path, { "content-type": "application/json" }, "{}")).status, 403);
  }
}

const isDenied = (from, to) =>
  eventually(() => assert.rejects(from.json("console", to.id), /scope_denied|policy_denied/));

test("a link works once, and nothing is shown without its cookie", async () => {
  const { anonymous, cookie, link, send } = await signIn(owner);
  assert.match(cookie, /; HttpOnly; SameSite=Strict$/);
  assert.match((await send("/")).headers["content-security-policy"], /^default-src 'self';/);
  for (const path of [link, "/login", "/", "/events", "/v1/info"])
    assert.equal((await anonymous(path)).status, 401, path);
  await assertGuarded(send);
});

test("a read-only link allows no change", async () => {
  const { send } = await signIn(owner, "--read-only");
  assert.doesNotMatch((await send("/lab")).body, /method="post"/);
  assert.match((await send("/approve", {}, "only=x")).body, /read-only/);
});

test("the command starts the browser, and its link also works from another site", async () => {
  const program = mesh.file("browser", '#!/bin/sh\necho "$1" > "$0.url"\n', 0o700);
  owner.env.BROWSER = program;
  const url = await owner.run("console");
  await eventually(() => assert.equal(readFileSync(`${program}.url`, "utf8"), url));
  const page = await browser.page();
  await page.goto(url.replace("127.0.0.1", "localhost").replace(/login.*/, ""));
  await assertAccessible(page);
  await page.getByRole("link").evaluate((link, href) => link.setAttribute("href", href), url);
  await page.getByRole("link").click();
  await sees(page.locator("h1"), "Overview");
});

test("console.listen accepts only loopback, and stays open after --stop signs everyone out", async () => {
  await assert.rejects(owner.run("config", "set", "console.listen", "0.0.0.0:7421"), /loopback/);
  const agent = await mesh.isolated("fixed", { HOMING_CONSOLE_LISTEN: "127.0.0.1:0" });
  const { send } = await signIn(agent);
  assert((await agent.json("console", "--stop")).changed);
  assert.equal((await send("/")).status, 401);
});

test("a peer needs the scope by name: console to look, console-admin to decide", async () => {
  const [peer, asker] = await Promise.all([mesh.agent("peer"), mesh.agent("asker")]);
  await peer.befriend(owner);
  await isDenied(peer, owner);

  await owner.run("approve", peer.id, "--allow", "console");
  const viewer = await browser.signIn(peer, { args: [owner.id] });
  await asker.ask(owner, "--reason", "seen from afar");
  await sees(viewer, "seen from afar");
  assert.equal(await viewer.getByRole("button", { name: "Approve" }).count(), 0);
  await visit(viewer, "/audit");
  const send = await forward(peer, "console");
  const approval = await send(
    "/v1/approve",
    { "content-type": "application/json" },
    `{"peer":"${asker.id}"}`,
  );
  assert.match(approval.body, /read-only/);
  const { port, pathname } = new URL((await peer.json("url", owner.id, "console")).url);
  const gateway = client({ hostname: "127.0.0.1", port });
  await eventually(async () =>
    assert.equal(JSON.parse((await gateway(`${pathname}v1/info`)).body).node_id, owner.id),
  );

  await owner.run("approve", peer.id, "--allow", "console-admin");
  await assertGuarded(await forward(peer, "console-admin"));
  const admin = await browser.signIn(peer, { args: [owner.id] });
  await press(admin, "Approve asker");
  await sees(admin, "Approved asker");

  await owner.run("approve", peer.id, "--allow", "all");
  await admin.locator("#connection .bad").waitFor();
  await isDenied(peer, owner);
});

test("asking for a peer's console never opens one's own", async () => {
  const [laptop, other] = await Promise.all([mesh.agent("laptop"), mesh.agent("other")]);
  await laptop.befriend(owner, "--allow", "console-admin");
  await eventually(async () => assert(!(await laptop.json("console", owner.id)).read_only));
  await isDenied(owner, laptop);
  // A revocation signs all other statements again, which turns requests into grants.
  await other.befriend(laptop);
  await laptop.run("trust", "revoke", other.id, "--yes");
  await isDenied(owner, laptop);
  await laptop.run("approve", owner.id, "--allow", "console");
  await eventually(() => owner.run("console", laptop.id, "--no-open"));
});

test("a fleet member gets in only through a rule that names the console, until it is removed", async () => {
  const [admin, worker] = await Promise.all([mesh.agent("admin"), mesh.agent("worker")]);
  await createFleet(admin, worker, "console");
  const remote = await browser.signIn(worker, { args: [admin.id] });
  await sees(remote, "Read-only");
  await admin.run("fleet", "policy", "set", mesh.file("open.toml", 'default = "allow"\n'));
  await isDenied(worker, admin);

  const page = await browser.signIn(admin);
  await page.goto("/agents?q=research");
  await page.locator("#agent-table a.name", { hasText: "worker" }).click();
  await sees(page, "Member of research");
  await page.getByRole("link", { name: "Remove from research" }).click();
  await press(page, "Remove worker");
  await sees(page, "Removed worker from the fleet");
  await eventually(async () => assert(!(await admin.run("fleet", "members", "--json")).includes(worker.id)));
  await page.goto("/audit?kind=fleet");
  await sees(page.getByRole("row").filter({ hasText: "removed" }), /^Verified$/);
});

test("the gateway does not pass the session cookie on to peers", async (t) => {
  const app = http.createServer((request, response) => response.end(request.headers.cookie));
  await once(app.listen(0, "127.0.0.1"), "listening");
  t.after(() => app.close());
  const host = await mesh.agent("web");
  await host.run("expose", `127.0.0.1:${app.address().port}`, "--name", "app");
  await host.befriend(owner);
  const { hostname, port, pathname } = new URL((await owner.json("url", host.id, "app")).url);
  const [session] = (await signIn(owner)).cookie.split(";");
  const send = client({ hostname, port }, { cookie: `a=1; ${session}; b=2` });
  await eventually(async () => assert.equal((await send(pathname)).body, "a=1; b=2"));
});

test("a user's own service named console still works under a wildcard", async () => {
  const host = await mesh.agent("host");
  await host.run("expose", "--name", "console", "--", "echo", "mine");
  await host.befriend(owner);
  assert.equal(await eventually(() => owner.run("connect", host.id, "console")), "mine\n");
});
