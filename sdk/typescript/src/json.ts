// JSON that keeps every digit, where `JSON.parse` rounds above 2^53.

import { failure } from "./error.js";

/** Works like `JSON.stringify`, but writes a `bigint` as a number, and refuses what it would garble. */
export function stringify(value: unknown): string {
  return JSON.stringify(value, function (key, each) {
    // A `Buffer` has already converted itself in `each`.
    const given = this[key];
    if (ArrayBuffer.isView(given) || [ArrayBuffer, Blob, Map, Set].some((kind) => each instanceof kind)) {
      const hint = "convert it to a string such as base64, an array or a plain object";
      throw failure("usage", `JSON cannot hold a value of type ${given.constructor.name}`, { hint });
    }
    if (typeof each === "number" && !Number.isFinite(each)) {
      throw failure("usage", `JSON cannot hold ${each}`, { hint: "send null or a string instead" });
    }
    return typeof each === "bigint" ? JSON.rawJSON(`${each}`) : each;
  });
}

/** Returns the text of a property, given the text of a valid JSON object. */
export function propertyText(object: string, name: string): string | undefined {
  let depth = 0;
  let previous = "";
  let start: number | undefined;
  for (const { 0: token, index } of object.matchAll(/"(?:[^"\\]|\\.)*"|[[\]{}:,]/g)) {
    if (depth === 1 && token === ":" && previous === `"${name}"`) start = index + 1;
    if (depth === 1 && start && (token === "," || token === "}")) return object.slice(start, index).trim();
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    previous = token;
  }
  return undefined;
}
