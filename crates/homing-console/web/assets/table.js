// Scrolls through a table of any length, keeping only the visible rows in the document.
// The rows come from the same pages that a browser without JavaScript pages through.

import { element, fetchPage, morph, setChildren } from "./dom.js";

/** Rows rendered beyond each edge, so that scrolling and tabbing never reach a gap. */
const OVERSCAN = 12;
/** Concurrent requests, so that dragging the scroll bar does not fetch every page on the way. */
const REQUESTS_MAX = 2;

export class VirtualTable {
  /** @type {Map<number, Element>} */
  #rows = new Map();
  /** @type {Set<number>} The offsets of the pages that are current or being fetched. */
  #requested = new Set();
  #requests = 0;
  #query = location.search;
  #spacers = [element("tr", ""), element("tr", "")];
  #total = 0;

  /** @param {HTMLElement} box The scrolling element around the table. */
  constructor(box) {
    this.box = box;
    this.pageRows = Number(box.dataset.page);
    this.table = box.getElementsByTagName("table")[0];
    for (const spacer of this.#spacers) spacer.ariaHidden = "true";
    this.#adopt(box);
    this.#render();
    box.scrollTop = Number(box.dataset.offset) * this.#rowHeight();
    box.addEventListener("scroll", () => this.#render());
    new ResizeObserver(() => requestAnimationFrame(() => this.#render())).observe(box);
  }

  /** @param {Document} page A newer version of the screen. */
  update(page) {
    this.#requested = new Set();
    if (this.#query !== location.search) {
      this.#query = location.search;
      this.#rows.clear();
      this.box.scrollTop = 0;
    }
    this.#adopt(page.getElementById(this.box.id));
    this.#render();
  }

  /** @param {HTMLElement | null} box */
  #adopt(box) {
    if (!box) return;
    const offset = Number(box.dataset.offset);
    const table = box.getElementsByTagName("table")[0];
    this.#total = Number(box.dataset.total);
    this.#requested.add(offset);
    this.table.ariaRowCount = table.ariaRowCount;
    morph(this.table.rows[0], table.rows[0]);
    for (const [index, row] of [...table.tBodies[0].rows].entries()) {
      const known = this.#rows.get(offset + index);
      if (known && this.box.contains(known)) morph(known, row);
      else this.#rows.set(offset + index, row);
    }
  }

  /** Reads the row height from the style sheet, where it depends on the width of the screen. */
  #rowHeight() {
    const rem = Number(getComputedStyle(this.box).getPropertyValue("--row-rem"));
    return rem * Number.parseFloat(getComputedStyle(document.documentElement).fontSize);
  }

  #render() {
    const height = this.#rowHeight();
    const top = Math.min(this.#total, Math.floor(this.box.scrollTop / height));
    const first = Math.max(0, top - OVERSCAN);
    const end = Math.min(this.#total, top + Math.ceil(this.box.clientHeight / height) + OVERSCAN);
    const rows = Array.from({ length: end - first }, (_, n) => this.#row(first + n));
    const [above, below] = this.#spacers;
    above.style.height = `${first * height}px`;
    below.style.height = `${(this.#total - end) * height}px`;
    const hadFocus = this.box.contains(document.activeElement);
    setChildren(this.table.tBodies[0], [above, ...rows, below]);
    if (hadFocus && !this.box.contains(document.activeElement)) this.box.focus({ preventScroll: true });
    for (const index of [first, end - 1, end + this.pageRows, first - this.pageRows]) this.#load(index);
    this.#evict(top);
  }

  /** @param {number} index */
  #row(index) {
    const row = this.#rows.get(index) ?? element("tr", "", element("td", "muted", "Loading…"));
    this.#rows.set(index, row);
    return row;
  }

  /** @param {number} index */
  #pageOf(index) {
    return Math.floor(index / this.pageRows) * this.pageRows;
  }

  /** @param {number} top */
  #evict(top) {
    for (const index of this.#rows.keys()) {
      if (Math.abs(index - top) < 5 * this.pageRows) continue;
      this.#rows.delete(index);
      this.#requested.delete(this.#pageOf(index));
    }
  }

  /** @param {number} index Fetches the page with this row; the next update retries a failure. */
  async #load(index) {
    const offset = this.#pageOf(index);
    if (offset < 0 || offset >= this.#total) return;
    if (this.#requested.has(offset) || this.#requests >= REQUESTS_MAX) return;
    const [url, query] = [new URL(location.href), location.search];
    url.searchParams.set("offset", String(offset));
    this.#requested.add(offset);
    this.#requests++;
    const page = await fetchPage(url).catch(() => undefined);
    this.#requests--;
    if (page && query === this.#query) this.#adopt(page.getElementById(this.box.id));
    this.#render();
  }
}
