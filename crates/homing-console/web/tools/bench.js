// Measures the table of 10,000 agents and the console's size. Run it with `cargo xtask bench console`.

import { readdirSync, readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { Browser } from "../tests/support/browser.js";
import { startCrowd } from "../tests/support/crowd.js";
import { Mesh } from "../tests/support/mesh.js";

const AGENTS = 10_000;
const TABLE = "/agents?filter=untrusted";
const LOADS = 9;
const FRAMES = 600;

/** Runs in the page and returns the time from navigation to its first content. */
function firstPaint() {
  return new Promise((resolve) => {
    new PerformanceObserver((list) => {
      for (const entry of list.getEntriesByName("first-contentful-paint")) resolve(entry.startTime);
    }).observe({ type: "paint", buffered: true });
  });
}

/** Runs in the page and scrolls by `step` pixels in each frame. */
async function scroll([frames, step]) {
  const box = document.getElementById("agent-table");
  const result = { missed: 0, loading: 0, longest: 0 };
  let previous = await new Promise(requestAnimationFrame);
  for (let frame = 0; frame < frames; frame++) {
    box.scrollTop += step;
    const now = await new Promise(requestAnimationFrame);
    result.missed += Math.max(0, Math.round(((now - previous) * 60) / 1000) - 1);
    result.longest = Math.max(result.longest, now - previous);
    result.loading += Number(box.querySelector("td.muted") !== null);
    previous = now;
  }
  return result;
}

const [mesh, browser] = await Promise.all([Mesh.start(), Browser.launch()]);
console.log(`registering ${AGENTS} agents`);
const page = await browser.signIn(await startCrowd(mesh, AGENTS));

const paints = [];
for (let load = 0; load < LOADS; load++) {
  await page.goto(TABLE);
  paints.push(Math.round(await page.evaluate(firstPaint)));
}
paints.sort((a, b) => a - b);
console.log(`first paint: median ${paints[LOADS >> 1]} ms, slowest ${paints.at(-1)} ms in ${LOADS} loads`);

for (const step of [20, 100]) {
  const { missed, loading, longest } = await page.evaluate(scroll, [FRAMES, step]);
  const frames = `${missed} missed in ${FRAMES} frames, longest ${Math.round(longest)} ms`;
  console.log(`scrolling at ${step * 60} px/s: ${frames}, ${loading} with rows still loading`);
}

const folder = new URL("../assets/", import.meta.url);
const files = readdirSync(folder, { recursive: true }).filter((name) => name.includes("."));
const sizes = {
  "all assets": files.map((name) => readFileSync(new URL(name, folder))),
  "the table's page": [await (await page.request.get(TABLE)).body()],
};
const kB = (buffers) => (Buffer.concat(buffers).length / 1000).toFixed(1);
for (const [name, parts] of Object.entries(sizes)) {
  console.log(`${name}: ${kB(parts)} kB as served, ${kB(parts.map((part) => gzipSync(part)))} kB with gzip`);
}

await browser.chromium.close();
mesh.close();
