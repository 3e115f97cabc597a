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
const CERTIFICATE = { name: "key certificate", keyField: 1, bytesMax: 192 };
const CERTIFIED_EXTRA_BYTES = 600;
const RETIRED = 2n ** 53n - 1n;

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
 * Verifies a signed object (RFC 9052 §4.2) and returns its payload, to which it adds `signer`.
 * @param {Bytes} bytes
 * @param {{ name: string, keyField: number, bytesMax: number, mayRetire?: boolean }} format
 * @returns {Promise<any>}
 */
export async function openSigned(bytes, format) {
  const { name, keyField, bytesMax, mayRetire } = format;
  const isCertified = bytes[2] === 0x58 && format !== CERTIFICATE;
  ensure(bytes.length <= bytesMax + (isCertified ? CERTIFIED_EXTRA_BYTES : 0), `The ${name} is too large.`);
  // The protected header is {1: -8}, to which a working key adds {4: certificate}.
  const certificate = bytes.slice(10, 10 + bytes[9]);
  const header = isCertified ? concat([0xa2, 1, 0x27, 4], byteString(certificate)) : concat([0xa1, 1, 0x27]);
  const prefix = concat([0xd2, 0x84], byteString(header), [0xa0]);
  ensure(equal(bytes.slice(0, prefix.length), prefix), `The ${name} is not a COSE_Sign1 object.`);
  const [, , payload, signature] = decode(bytes).content;
  ensure(payload instanceof Uint8Array, `The ${name} has no payload.`);
  const parts = [header, concat(`homing ${name} v1`), payload.slice()];
  const fields = decode(parts[2]);
  const root = fields[keyField];
  const signer = isCertified ? await certified(certificate, root) : { key: root, issued: 0n, epoch: 0n };
  const key = signer.key ?? (mayRetire && root);
  const signed = concat([0x84, 0x6a], "Signature1", ...parts.map(byteString));
  ensure(key && (await verifies(key, signed, signature)), `The signature does not match the ${name}.`);
  return { ...fields, signer: { ...signer, root } };
}

/** @type {(bytes: Bytes, identity: Bytes) => Promise<any>} A retirement has no key (spec/26). */
async function certified(bytes, identity) {
  const { 1: root, 2: key, 3: issued, 4: epoch } = await openSigned(bytes, CERTIFICATE);
  ensure(equal(root, identity), "The key certificate is for another identity.");
  const fits = (/** @type {unknown} */ n) => typeof n === "bigint" && n > 0 && n <= issued && n < RETIRED;
  ensure(fits(issued) && fits(epoch ?? issued), "The key certificate has an invalid generation.");
  return { key, issued, epoch: epoch ?? 0n };
}
