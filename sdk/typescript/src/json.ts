// JSON that keeps every digit, where `JSON.parse` rounds above 2^53.

import { randomUUID } from "node:crypto";

/** Works like `JSON.stringify`, and writes a `bigint` as a number. */
export function stringify(value: unknown): string {
  const mark = randomUUID();
  const text = JSON.stringify(value, (_, each) =>
    typeof each === "bigint" ? `${mark}${each}${mark}` : each,
  );
  return text.replaceAll(`"${mark}`, "").replaceAll(`${mark}"`, "");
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
