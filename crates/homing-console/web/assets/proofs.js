// Verifies the proofs on a page and shows the results. `src/ui/proofs.rs` writes the placeholders.

import { callout, element } from "./dom.js";
import { verifyBundle } from "./verify/audit.js";
import { isSupported } from "./verify/crypto.js";
import { verifyRecord } from "./verify/record.js";
import { verifyReference } from "./verify/reference.js";

/** @import { Check, Report } from "./verify/report.js" */

/** @type {Record<string, (json: string) => Promise<Report>>} */
const VERIFIERS = { audit: verifyBundle, record: verifyRecord, reference: verifyReference };
const TONES = { passed: "good", failed: "bad", absent: "quiet" };
const FILE_BYTES_MAX = 2 << 20;

/** @type {WeakMap<Element, Promise<Report>>} */
const reports = new WeakMap();

/** Fetches the proofs of table rows when they are about to become visible. */
const rows = new IntersectionObserver(
  (entries) => {
    for (const { target } of entries.filter((entry) => entry.isIntersecting)) {
      rows.unobserve(target);
      for (const box of placeholders(target)) verify(box);
    }
  },
  { rootMargin: "100%" },
);

/** @type {(root: ParentNode) => NodeListOf<HTMLElement>} */
const placeholders = (root) => root.querySelectorAll("[data-verify]");

export function verifyAll() {
  for (const box of placeholders(document)) {
    const row = box.closest("tr");
    if (row) rows.observe(row);
    else verify(box);
  }
}

/** @param {HTMLElement} box */
async function verify(box) {
  const running = reports.get(box) ?? run(box);
  reports.set(box, running);
  try {
    const report = await running;
    if (reports.get(box) !== running) return;
    const checks = report.failure ? report.checks : [...report.checks, compare(box, report.facts)];
    const failure = checks.find((check) => check.state === "failed");
    if (failure) show(box, "bad", `Failed: ${failure.name}`, "Do not rely on this proof.", checks);
    else show(box, "good", "Verified", "This browser checked the signed bytes with WebCrypto.", checks);
  } catch (error) {
    if (reports.get(box) !== running) return;
    reports.delete(box);
    show(box, "quiet", "Not checked", /** @type {Error} */ (error).message, []);
  }
}

/** @param {HTMLElement} box */
async function run(box) {
  const { verify: kind = "", proof, source } = box.dataset;
  if (!(await isSupported())) throw new Error("Verification needs a current browser and a loopback address.");
  const response = source ? await fetch(source) : undefined;
  if (response && !response.ok) throw new Error("The daemon could not supply the proof.");
  const json = (await response?.text()) ?? proof?.trim();
  if (!json) throw new Error("Paste or open the output of homing audit prove.");
  return VERIFIERS[kind](json);
}

/**
 * Checks that the page shows what was signed, or lists the signed facts if it shows none.
 * @type {(box: HTMLElement, facts: Record<string, string>) => Check}
 */
function compare(box, facts) {
  const claims = box.closest("[data-claims]");
  if (!claims) {
    const detail = Object.entries(facts).map(([field, value]) => `${field}: ${value}`);
    return { name: "Signed facts", state: "passed", detail: detail.join("\n") };
  }
  const name = "Displayed values";
  for (const { dataset, value } of claims.querySelectorAll("data")) {
    const signed = facts[dataset.signed ?? ""] ?? "missing";
    if (signed !== value) {
      return {
        name,
        state: "failed",
        detail: `The signed ${dataset.signed} is ${signed}, but the page shows ${value}.`,
      };
    }
  }
  return { name, state: "passed", detail: "They match the signed ones." };
}

/** @type {(box: HTMLElement, tone: string, title: string, text: string, checks: Check[]) => void} */
function show(box, tone, title, text, checks) {
  const item = (/** @type {Check} */ { name, state, detail }) => {
    const lines = detail
      .split("\n")
      .map((line) => line.slice(0, 400).replace(/\p{Bidi_Control}/gu, "\ufffd"));
    const heading = [element("strong", "", name), element("span", "unseen", ` ${state}`)];
    return element("li", TONES[state], ...heading, ...lines.map((line) => element("p", "muted", line)));
  };
  const nodes = box.dataset.source
    ? [element("span", `badge ${tone}`, title)]
    : [callout(tone, title, text), element("ul", "", ...checks.map(item))];
  // Rewriting an unchanged verdict would make screen readers repeat it.
  if (!nodes.every((node, n) => node.isEqualNode(box.children[n] ?? null))) box.replaceChildren(...nodes);
}

/** @param {HTMLTextAreaElement} editor */
function follow(editor) {
  const [box] = placeholders(document);
  const changed = () => {
    box.dataset.proof = editor.value;
    reports.delete(box);
    verify(box);
  };
  editor.addEventListener("input", changed);
  document.getElementById("file")?.addEventListener("change", async ({ target }) => {
    const file = /** @type {HTMLInputElement} */ (target).files?.[0];
    editor.value = (await file?.slice(0, FILE_BYTES_MAX).text()) ?? "";
    changed();
  });
  changed();
}

document.querySelectorAll("textarea").forEach(follow);
