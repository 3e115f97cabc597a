// Keeps the screen current: after each event it fetches the page again and applies the differences.

import { callout, fetchPage, morph } from "./dom.js";

/** The shortest interval between updates, however many events arrive. */
const THROTTLE_MS = 500;
/** Round trips and ages change without an event. */
const POLL_MS = 5000;

export class LiveScreen {
  #button = document.getElementById("live");
  /** @type {EventSource | undefined} */
  #events;
  #paused = false;
  #stale = false;
  #busy = false;
  #latest = 0;

  /** @param {(page: Document) => void} onUpdate */
  constructor(onUpdate) {
    this.onUpdate = onUpdate;
    this.#button?.addEventListener("click", () => {
      this.#paused = !this.#paused;
      this.#report();
      this.#poll();
    });
    document.addEventListener("visibilitychange", () => this.#poll());
    setInterval(() => this.#poll(), POLL_MS);
    this.#connect();
  }

  /** Shows the current URL's page, unless a later request overtakes this one. */
  async refresh() {
    const request = ++this.#latest;
    const page = await fetchPage(location.href).catch(() => undefined);
    if (request === this.#latest) this.#show(page);
  }

  /** @type {(url: string, body: URLSearchParams) => Promise<void>} */
  async submit(url, body) {
    const page = await fetchPage(url, { method: "POST", body }).catch(() => undefined);
    this.#latest++;
    if (page?.getElementById("screen")) this.#show(page);
    const results = page?.querySelectorAll("#notice > *, .standalone .callout");
    const unknown = callout("bad", "The daemon did not answer", "The change may not have been made.");
    const notice = document.getElementById("notice");
    notice?.replaceChildren(...(results ?? [unknown]));
    // A preview has no notice, and on a phone its result is below the draft.
    const review = results?.length === 0 ? document.getElementById("card-review") : null;
    if (review) review.scrollIntoView({ block: "nearest" });
    else notice?.focus();
  }

  /** Hidden tabs disconnect, because browsers allow only six connections per origin. */
  #connect() {
    const wanted = this.#button !== null && !this.#paused && !document.hidden;
    if (!wanted) {
      this.#events?.close();
    } else if (!this.#events || this.#events.readyState === EventSource.CLOSED) {
      this.#events = new EventSource("/events");
      for (const type of ["open", "message", "error"]) {
        this.#events.addEventListener(type, () => this.#invalidate());
      }
    }
    return wanted;
  }

  #poll() {
    if (this.#connect()) this.#invalidate();
  }

  async #invalidate() {
    this.#stale = true;
    while (this.#stale && !this.#busy && !this.#paused) {
      this.#stale = false;
      this.#busy = true;
      const started = performance.now();
      await this.refresh();
      // A screen that is expensive for the daemon is refreshed less often.
      const pause = Math.min(POLL_MS, THROTTLE_MS + 4 * (performance.now() - started));
      await new Promise((resolve) => setTimeout(resolve, pause));
      this.#busy = false;
    }
  }

  /** @param {Document} [page] */
  #show(page) {
    if (!page?.getElementById("screen")) {
      const advice =
        "This page shows the last known state. The console or its daemon has stopped. " +
        "To continue, run homing console, after homing up if necessary.";
      this.#report(
        page?.querySelector(".callout") ?? callout("bad", "The console is not responding", advice),
      );
      return;
    }
    this.#report();
    for (const id of ["sections", "screen"]) {
      const [node, fresh] = [document.getElementById(id), page.getElementById(id)];
      if (node && fresh) morph(node, fresh);
    }
    this.onUpdate(page);
  }

  /** @param {Element} [problem] */
  #report(problem) {
    const banner = document.getElementById("connection");
    if (!problem) banner?.replaceChildren();
    else if (!problem.isEqualNode(banner?.firstChild ?? null)) banner?.replaceChildren(problem);
    if (!this.#button) return;
    const working = this.#paused ? ["quiet", "Paused"] : ["good", "Live"];
    [this.#button.className, this.#button.textContent] = problem ? ["bad", "Offline"] : working;
  }
}
