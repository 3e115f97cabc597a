// Saves every screen in light and dark, wide and narrow. Run it with `cargo xtask screenshots`.

import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { Browser, NARROW, visit, WIDE } from "../tests/support/browser.js";
import { Mesh } from "../tests/support/mesh.js";
import { buildScene, challenge, runPlan, SCREENS, SERVER } from "../tests/support/scene.js";

const [folder] = process.argv.slice(2);
const [mesh, browser] = await Promise.all([Mesh.start(), Browser.launch()]);

async function save(page, name) {
  for (const [suffix, viewport] of Object.entries({ "-360": NARROW, "": WIDE })) {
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

await browser.chromium.close();
mesh.close();
