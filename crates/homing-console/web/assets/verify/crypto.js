// SHA-256, strict Ed25519 and COSE_Sign1 on top of WebCrypto.

import { bigEndian, concat, equal, hex } from "./bytes.js";
import { byteString, decode } from "./cbor.js";
import { ensure } from "./report.js";

/** @import { Bytes } from "./bytes.js" */

/** The difference between clocks that every signed format tolerates. */
export const CLOCK_SKEW_MS = 600_000;

const PRIME = 2n ** 255n - 19n;
const ORDER_8 = 0x05fc536d880238b13933c6d305acdfd5f098eff289f4c345b027b2c28f95e826n;
/** The y coordinates of the points of small order, which the daemon rejects but WebCrypto may not. */
const SMALL_ORDER = [0n, 1n, PRIME - 1n, ORDER_8, PRIME - ORDER_8];
/** Tag 18, an array of four, the protected header {1: -8} and an empty unprotected header. */
const SIGN1_PREFIX = concat([0xd2, 0x84, 0x43, 0xa1, 0x01, 0x27, 0xa0]);

export async function isSupported() {
  const key = crypto.subtle?.generateKey("Ed25519", false, ["sign"]);
  return Boolean(await key?.catch(() => undefined));
}

/** @type {(...parts: Parameters<typeof concat>) => Promise<Bytes>} */
export const sha256 = async (...parts) =>
  new Uint8Array(await crypto.subtle.digest("SHA-256", concat(...parts)));

/** @type {(key: Bytes) => Promise<string>} */
export const nodeId = async (key) => hex(await sha256(key));

/** @type {(key: Bytes, message: Bytes, signature: Bytes) => Promise<boolean>} */
export async function verifies(key, message, signature) {
  const y = (/** @type {Bytes} */ point) =>
    BigInt.asUintN(255, bigEndian(point.slice(0, 32).reverse())) % PRIME;
  if (key.length !== 32 || [key, signature].some((point) => SMALL_ORDER.includes(y(point)))) return false;
  const imported = await crypto.subtle.importKey("raw", key, "Ed25519", false, ["verify"]);
  return crypto.subtle.verify("Ed25519", imported, signature, message);
}

/**
 * Verifies a signed object (RFC 9052 §4.2) and returns its payload.
 * @param {Bytes} bytes
 * @param {{ name: string, keyField: number, bytesMax: number }} format
 */
export async function openSigned(bytes, { name, keyField, bytesMax }) {
  ensure(bytes.length <= bytesMax, `The ${name} is too large.`);
  ensure(equal(bytes.slice(0, SIGN1_PREFIX.length), SIGN1_PREFIX), `The ${name} is not a COSE_Sign1 object.`);
  const [header, , payload, signature] = decode(bytes).content;
  ensure(payload instanceof Uint8Array, `The ${name} has no payload.`);
  const parts = [header, concat(`homing ${name} v1`), payload];
  const fields = decode(parts[2]);
  const signed = concat([0x84, 0x6a], "Signature1", ...parts.map(byteString));
  ensure(await verifies(fields[keyField], signed, signature), `The signature does not match the ${name}.`);
  return fields;
}
