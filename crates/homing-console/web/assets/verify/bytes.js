// Byte strings and their text forms.

import { ensure } from "./report.js";

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** @type {(...parts: (Bytes | number[] | string)[]) => Bytes} Strings are encoded as UTF-8. */
export const concat = (...parts) =>
  Uint8Array.from(
    parts.flatMap((part) => [...(typeof part === "string" ? new TextEncoder().encode(part) : part)]),
  );

/** @type {(bytes: Bytes) => string} */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** @type {(bytes: Bytes) => string} */
export const utf8 = (bytes) => new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);

/** @type {(bytes: Bytes) => bigint} */
export const bigEndian = (bytes) => BigInt(`0x0${hex(bytes)}`);

/** @type {(a: Bytes, b: Bytes) => boolean} */
export const equal = (a, b) => hex(a) === hex(b);

/** @type {(text: string) => Bytes} Accepts only the canonical encoding. */
export function fromBase64(text) {
  const isWellFormed = text.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(text);
  ensure(isWellFormed && btoa(atob(text)) === text, "A value is not valid base64.");
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

export class Reader {
  position = 0;

  /** @param {Bytes} bytes */
  constructor(bytes) {
    this.bytes = bytes;
  }

  get remaining() {
    return this.bytes.length - this.position;
  }

  /** @param {number | bigint} length */
  take(length) {
    ensure(length <= this.remaining, "The data is truncated.");
    const start = this.position;
    this.position += Number(length);
    return this.bytes.slice(start, this.position);
  }
}
