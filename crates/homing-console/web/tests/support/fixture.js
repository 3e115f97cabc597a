// One mesh and one browser for all tests of a file.

import { after, afterEach } from "node:test";
import { Browser } from "./browser.js";
import { Mesh } from "./mesh.js";

export const [mesh, browser] = await Promise.all([Mesh.start(), Browser.launch()]);

/** Registers the clean-up. Call it after the file's setup, directly before its tests. */
export function cleanUpAfterTests() {
  const shared = mesh.children.length;
  afterEach(() => {
    for (const child of mesh.children.slice(shared)) child.kill();
    return browser.reset();
  });
  after(async () => {
    await browser.chromium.close();
    mesh.close();
  });
}
