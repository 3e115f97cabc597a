// Runs named checks in order and stops at the first failure.

/**
 * @typedef {{ name: string, state: "passed" | "failed" | "absent", detail: string }} Check
 * @typedef {{ checks: Check[], failure?: Check, facts: Record<string, string> }} Report
 */

/**
 * @param {unknown} condition
 * @param {string} message
 * @returns {asserts condition}
 */
export function ensure(condition, message) {
  if (!condition) throw new Error(message);
}

export class Checklist {
  /** @type {Check[]} */
  checks = [];
  /** The check that an exception is attributed to. */
  current = "Format";

  /** @param {string} name */
  begin(name) {
    this.current = name;
  }

  /** @type {(detail: string, state?: Check["state"]) => void} */
  end(detail, state = "passed") {
    this.checks.push({ name: this.current, state, detail });
  }
}

/**
 * @param {string} json
 * @param {(proof: any, list: Checklist) => Promise<Record<string, unknown>>} verify Returns the signed facts.
 * @returns {Promise<Report>}
 */
export async function report(json, verify) {
  const list = new Checklist();
  try {
    ensure(json.length <= 1 << 20, "The proof is larger than 1 MiB.");
    const facts = Object.entries(await verify(JSON.parse(json), list));
    return {
      checks: list.checks,
      facts: Object.fromEntries(facts.map(([name, value]) => [name, String(value)])),
    };
  } catch (error) {
    const isShape = error instanceof TypeError;
    list.end(
      isShape ? "A field is missing or has the wrong type." : /** @type {Error} */ (error).message,
      "failed",
    );
    return { checks: list.checks, failure: list.checks.at(-1), facts: {} };
  }
}
