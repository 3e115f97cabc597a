// Saves every screen in light and dark, wide and narrow. Run it with `cargo xtask screenshots`, or for
// one scene: HOMING_BIN=… node tools/screenshots.js DIR agent|fleet [PATTERN OF NAMES]

import { mkdirSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { Browser, NARROW, press, sees, visit } from "../tests/support/browser.js";
import { animate } from "../tests/support/busy.js";
import { enlist } from "../tests/support/crowd.js";
import { buildFleet, MISTAKEN } from "../tests/support/fleet.js";
import { Mesh } from "../tests/support/mesh.js";
import { buildScene, challenge, runPlan, SCREENS, SERVER } from "../tests/support/scene.js";

const LAPTOP = { width: 1360, height: 900 };
const FLEET_SCREENS = {
  overview: "/",
  agents: "/agents",
  agent: "/agents/notes-1.research",
  services: "/services",
  tools: "/tools",
  calls: "/calls",
  map: "/map",
  "map-tag": "/map?q=tag:gpu",
  history: "/fleet/history",
  policy: "/policy",
  explain: "/explain?from=worker-1.research&to=db-1.research&service=5432",
  audit: "/audit",
  network: "/network",
};

const [folder, only, pattern = ""] = process.argv.slice(2);
mkdirSync(folder, { recursive: true });
const browser = await Browser.launch();

async function save(page, name) {
  if (!name.match(pattern)) return;
  for (const [suffix, viewport] of Object.entries({ "-360": NARROW, "": LAPTOP })) {
    await page.setViewportSize(viewport);
    await page.evaluate(() => scrollTo(0, 0));
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({
        path: join(folder, `${name}-${colorScheme}${suffix}.png`),
        fullPage: true,
        caret: "initial",
      });
    }
  }
  console.log(join(folder, `${name}-*.png`));
}

/** One agent with pairwise peers, and a new one. */
async function agent(mesh) {
  // Without a common address family, this peer stays on the relay.
  const hasIpv6 = Object.values(networkInterfaces())
    .flat()
    .some(({ address }) => address === "::1");
  const edge = await mesh.agent("edge-1", hasIpv6 ? { HOMING_LISTEN: "[::1]:0" } : {});
  const { planner, indexer } = await buildScene(mesh, {
    title: "Document indexer",
    description: "Indexes the team's documents and answers search queries.",
    reason: "Needs the current plan for the nightly report",
  });
  const names = ["archiver", "crawler", "gpu-7"];
  const peers = await Promise.all(names.map((name) => mesh.agent(name, SERVER)));
  for (const peer of peers) await peer.befriend(planner, "--allow", "mcp", "--allow", "ping");
  await Promise.all([peers[0].stop(), indexer.stop()]);
  await edge.befriend(planner, "--expires", "12h", "--reason", "collects sensor data");
  await (await mesh.agent("laptop")).ask(planner, "--allow", "console", "--reason", "On call this week");
  await indexer.start();
  await challenge(planner, indexer);

  const page = await browser.signIn(planner);
  await runPlan(page);
  for (const [name, path] of Object.entries({
    ...SCREENS,
    "agent-relayed": "/agents/edge-1",
    error: "/agents/nobody",
  })) {
    await visit(page, path);
    await save(page, name);
  }
  await visit(page, SCREENS["audit-entry"]);
  await page.fill("#bundle", (await page.inputValue("#bundle")).replace("index 3", "index 2"));
  await page.waitForSelector(".verdict .bad");
  await save(page, "audit-tampered");

  const fresh = await mesh.isolated("new-agent");
  const empty = await browser.signIn(fresh);
  await save(empty, "empty");
  await fresh.stop();
  await empty.waitForSelector("#connection .bad");
  await save(empty, "away");
}

/** Nine real members, and then 191 more whose presence and calls are made up. */
async function fleet(mesh) {
  const { planner } = await buildFleet(mesh);
  const page = await browser.signIn(planner);
  const saveAll = async (size) => {
    for (const [name, path] of Object.entries(FLEET_SCREENS)) {
      await visit(page, path);
      await save(page, `fleet${size}-${name}`);
    }
  };
  await saveAll(9);
  await visit(page, "/policy/edit");
  await page.getByLabel("Policy as TOML").fill(MISTAKEN);
  await press(page, "Preview");
  await sees(page, "Sign and publish");
  await save(page, "fleet9-preview");
  await enlist(planner, 96, "gpu", "infer");
  await enlist(planner, 60, "crawler", "status");
  await enlist(planner, 30, "edge", "sensors");
  await enlist(planner, 5, "cache", "redis");
  await animate(planner);
  await saveAll(200);
}

for (const scene of [agent, fleet].filter(({ name }) => !only || name === only)) {
  const mesh = await Mesh.start();
  await scene(mesh);
  mesh.close();
}
await browser.chromium.close();
