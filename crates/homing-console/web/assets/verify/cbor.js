// Deterministic CBOR, as narrowed in spec/02-agent-record.md.

import { bigEndian, concat, hex, Reader, utf8 } from "./bytes.js";
import { ensure } from "./report.js";

/** @import { Bytes } from "./bytes.js" */

const DEPTH_MAX = 8;

/** @type {(bytes: Bytes) => any} Integers become bigints, and maps become objects. */
export function decode(bytes) {
  const reader = new Reader(bytes);
  const value = item(reader, 0);
  ensure(reader.remaining === 0, "There are bytes after the CBOR value.");
  return value;
}

/** @type {(bytes: Bytes) => Bytes} Encodes a byte string of less than 64 KiB. */
export function byteString(bytes) {
  const { length } = bytes;
  if (length < 24) return concat([0x40 + length], bytes);
  return concat(length < 256 ? [0x58, length] : [0x59, length >> 8, length & 0xff], bytes);
}

/** @type {(reader: Reader, depth: number) => unknown} */
function item(reader, depth) {
  ensure(depth <= DEPTH_MAX, "The CBOR value is nested too deeply.");
  const [initial] = reader.take(1);
  const value = argument(reader, initial & 31);
  switch (initial >> 5) {
    case 0:
      return value;
    case 1:
      return -1n - value;
    case 2:
      return reader.take(value);
    case 3:
      return utf8(reader.take(value));
    case 4:
      ensure(value <= reader.remaining, "The data is truncated.");
      return Array.from({ length: Number(value) }, () => item(reader, depth + 1));
    case 5:
      return map(reader, value, depth + 1);
    case 6:
      return { tag: value, content: item(reader, depth + 1) };
    default:
      ensure(initial === 0xf4 || initial === 0xf5, "The CBOR value has an unsupported type.");
      return initial === 0xf5;
  }
}

/** @type {(reader: Reader, info: number) => bigint} */
function argument(reader, info) {
  if (info < 24) return BigInt(info);
  ensure(info < 28, "The CBOR value has an indefinite length.");
  const value = bigEndian(reader.take(1 << (info - 24)));
  ensure(value >= [24, 2 ** 8, 2 ** 16, 2 ** 32][info - 24], "A CBOR integer is not in its shortest form.");
  return value;
}

/** @type {(reader: Reader, size: bigint, depth: number) => object} */
function map(reader, size, depth) {
  const fields = Object.create(null);
  for (let index = 0, previous = ""; index < size; index++) {
    const start = reader.position;
    const key = item(reader, depth);
    const encoded = hex(reader.bytes.slice(start, reader.position));
    ensure(encoded > previous, "The keys of a CBOR map are repeated or out of order.");
    // As properties, the text "1" and the integer 1 would be the same key.
    ensure(
      typeof key === "bigint" || (typeof key === "string" && !/^\d+$/.test(key)),
      "A CBOR map has an invalid key.",
    );
    previous = encoded;
    fields[String(key)] = item(reader, depth);
  }
  return fields;
}
