// A small deployment that gives every screen something to show.

import assert from "node:assert/strict";
import { press } from "./browser.js";
import { eventually } from "./mesh.js";

export const SERVER = { HOMING_DHT_SERVER: "always" };

/** The path of every screen, by name. */
export const SCREENS = {
  overview: "/",
  agents: "/agents",
  agent: "/agents/indexer",
  services: "/services",
  others: "/agents?filter=untrusted",
  references: "/references",
  reference: "/references/models/current",
  audit: "/audit",
  "audit-entry": "/audit/3",
  verify: "/audit/verify",
  dht: "/dht",
  "dht-lookup": "/dht?key=nobody",
  network: "/network",
  lab: "/lab",
  settings: "/settings",
};

/** `title`, `description` and `reason` are the texts that other agents write. */
export async function buildScene(mesh, { title, description, reason }) {
  const names = ["planner", "indexer", "reporter", "worker-1"];
  const [planner, indexer, reporter, worker] = await Promise.all(
    names.map((name) => mesh.agent(name, SERVER)),
  );
  await indexer.run("expose", "--name", "search", "--", "cat");
  await indexer.publishCard(title, description);
  await indexer.befriend(planner, "--expires", "3d", "--reason", "builds the search index");
  await reporter.ask(planner, "--allow", "mcp", "--expires", "30d", "--reason", reason);
  for (const version of [1, 2]) {
    const file = mesh.file("model.bin", Buffer.alloc(200_000, version));
    await planner.run("publish", "models/current", "--file", file, "--keepers", indexer.id);
  }
  await createFleet(planner, worker, "mcp");
  await challenge(planner, indexer);
  await eventually(async () => assert((await planner.json("api", "GET", "/v1/agents/indexer")).card));
  return { planner, indexer, reporter, worker };
}

/** Obtains an attestation verdict, which is a rejection because the peer has no evidence. */
export function challenge(agent, peer) {
  return eventually(async () => {
    await assert.rejects(agent.run("attest", peer.id, "--require", "tdx"));
    assert.match(await agent.run("attest", "status", "--json"), /"rejected"/);
  });
}

/** Creates the fleet `research`, whose workers may use one service of its admin. */
export async function createFleet(admin, worker, service) {
  const policy = `default = "deny"\n[[rule]]\nfrom = "tag:worker"\nto = "tag:admin"\nservices = ["${service}"]\n`;
  await admin.run("fleet", "create", "research", "--policy", admin.mesh.file("policy.toml", policy));
  const { token } = await admin.json("fleet", "invite", "research", "--tag", "worker");
  await worker.run("fleet", "join", admin.mesh.file("token", token));
  await eventually(async () => assert((await admin.run("fleet", "members", "--json")).includes(worker.id)));
}

/** Runs the smallest useful plan. On a busy machine its budget can end before a trial starts. */
export function runPlan(page) {
  return eventually(async () => {
    await page.goto("/lab");
    await page.getByLabel("Number of agents").fill("150");
    await page.getByLabel("Time budget").fill("1s");
    await press(page, "Run plan");
    await page.locator("#notice .good").waitFor();
    assert.match(await page.locator("#screen > .callout").innerText({ timeout: 300_000 }), /run the DHT in/);
  });
}
