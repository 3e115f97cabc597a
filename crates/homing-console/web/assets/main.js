// Adds live updates, verification and conveniences to pages that already work without them.

import { LiveScreen } from "./live.js";
import { VirtualTable } from "./table.js";

const TYPING_PAUSE_MS = 150;
const COPIED_MS = 1500;

/** @type {VirtualTable | undefined} */
let table;
let typing = 0;

/** @param {Document} page */
function enhance(page) {
  const box = document.getElementById("agent-table");
  if (box === table?.box) table.update(page);
  else table = box ? new VirtualTable(box) : undefined;
  if (document.querySelector("[data-verify]")) import("./proofs.js").then((proofs) => proofs.verifyAll());
}

/** @type {(form: HTMLFormElement, submitter?: HTMLElement | null) => URLSearchParams} */
function fields(form, submitter) {
  const filled = [...new FormData(form, submitter)].filter(([, value]) => value !== "");
  return new URLSearchParams(filled.map(([name, value]) => [name, String(value)]));
}

/** @type {(button: HTMLElement, text: string) => Promise<void>} */
async function copy(button, text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    prompt("Copy this text:", text);
    return;
  }
  document.getElementById("announcer")?.replaceChildren(`Copied ${text}`);
  button.classList.add("copied");
  setTimeout(() => button.classList.remove("copied"), COPIED_MS);
}

/**
 * Finds where an arrow key leads: from a search into the rows below it, along them, and back.
 * @type {(from: Element, isDown: boolean) => Element | null | undefined}
 */
function neighbour(from, isDown) {
  const search = document.querySelector("[role=search] input");
  const rows = [...document.querySelectorAll("tbody tr:has(a)")];
  if (from.matches("[role=search] input")) return isDown ? rows[0]?.querySelector("a") : null;
  const index = rows.findIndex((row) => row.contains(from));
  if (index < 0 || !from.matches("a")) return null;
  return index === 0 && !isDown ? search : rows[index + (isDown ? 1 : -1)]?.querySelector("a");
}

const live = new LiveScreen(enhance);
enhance(document);

document.addEventListener("submit", async (event) => {
  const { target: form, submitter } = event;
  if (!(form instanceof HTMLFormElement) || form.method !== "post") return;
  // The second half of a double click must not submit the form again.
  if (document.body.classList.contains("loading")) return event.preventDefault();
  document.body.classList.add("loading");
  // These buttons lead to another screen.
  if (submitter?.hasAttribute("data-native")) return;
  event.preventDefault();
  await live.submit(submitter?.getAttribute("formaction") ?? form.action, fields(form, submitter));
  document.body.classList.remove("loading");
  // Leftover terms must not apply to the next approval. A draft keeps what was typed meanwhile.
  if (!document.querySelector("#notice .bad") && !form.querySelector("textarea")) form.reset();
});

// Back may bring a page as it was left.
addEventListener("pageshow", () => document.body.classList.remove("loading"));

document.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || !target.form) return;
  const { form } = target;
  if ("selectAll" in target.dataset) {
    for (const input of form.querySelectorAll("input")) input.checked = target.checked;
  } else if ("instant" in form.dataset) {
    clearTimeout(typing);
    typing = setTimeout(() => {
      history.replaceState(null, "", `?${fields(form)}`);
      live.refresh();
    }, TYPING_PAUSE_MS);
  }
});

document.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.copy) copy(target, target.dataset.copy);
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  const search = document.querySelector("[role=search] input");
  if (search instanceof HTMLInputElement) search.focus();
  else location.assign("/agents#q");
});

document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (!(target instanceof Element) || (key !== "ArrowDown" && key !== "ArrowUp")) return;
  if (event.altKey || event.ctrlKey || event.metaKey || event.shiftKey || event.isComposing) return;
  const next = neighbour(target, key === "ArrowDown");
  if (!(next instanceof HTMLElement)) return;
  event.preventDefault();
  next.focus();
});
