// Transparency logs: C2SP signed notes, checkpoints and cosignatures, and RFC 9162 Merkle proofs.

import { bigEndian, concat, equal, fromBase64, hex } from "./bytes.js";
import { sha256, verifies } from "./crypto.js";
import { ensure } from "./report.js";

/**
 * @import { Bytes } from "./bytes.js"
 * @typedef {{ name: string, id: string, key: Bytes }} NoteKey
 * @typedef {Awaited<ReturnType<typeof openCheckpoint>>} Checkpoint
 */

export const SIGNATURES_MAX = 32;

/** @type {(text: string, type: number) => Promise<NoteKey>} */
export async function parseKey(text, type) {
  const [, name, id, encoded] = /^([^\s+]+)\+([0-9a-f]{8})\+(.+)$/.exec(text) ?? [];
  ensure(name, "A verifier key is malformed.");
  const bytes = fromBase64(encoded);
  ensure(
    bytes[0] === type && hex(await sha256(name, "\n", bytes)).startsWith(id),
    "A verifier key does not match its ID.",
  );
  return { name, id, key: bytes.slice(1) };
}

/** @param {string} text */
export function parseProof(text) {
  const format =
    /^c2sp\.org\/tlog-proof@v1\n(?:extra \S+\n)?index (0|[1-9]\d{0,19})\n((?:\S+\n){0,63})\n(.*)$/s;
  const [, index, path, note] = format.exec(text) ?? [];
  ensure(index, "The inclusion proof is malformed.");
  return { index: BigInt(index), path: path.split("\n").slice(0, -1), note };
}

/** @param {string} text */
function parseHash(text) {
  const hash = fromBase64(text);
  ensure(hash.length === 32, "A hash is not 32 bytes long.");
  return hash;
}

/**
 * Parses a checkpoint and verifies the log's signature.
 * @param {string} note
 * @param {NoteKey} log
 */
export async function openCheckpoint(note, log) {
  const format = /^((.+)\n(0|[1-9]\d{0,19})\n(.+)\n(?:.+\n)*)\n((?:— \S+ \S+\n)+)$/;
  const [, text, origin, size, root, block] = format.exec(note) ?? [];
  ensure(text, "The checkpoint is malformed.");
  ensure(origin === log.name, "The checkpoint belongs to a different log.");
  const lines = block
    .trim()
    .split("\n")
    .map((line) => line.split(" "));
  ensure(lines.length <= SIGNATURES_MAX, "The checkpoint has too many signatures.");
  const signatures = lines.map(([, name, encoded]) => ({ name, bytes: fromBase64(encoded) }));
  const signaturesBy = (/** @type {NoteKey} */ key) =>
    signatures
      .filter(({ name, bytes }) => name === key.name && hex(bytes).startsWith(key.id))
      .map(({ bytes }) => bytes.slice(4));
  const results = await Promise.all(
    signaturesBy(log).map((signature) => verifies(log.key, concat(text), signature)),
  );
  ensure(results.length > 0 && results.every(Boolean), "The log's signature does not match the checkpoint.");
  return {
    text,
    size: BigInt(size),
    root: parseHash(root),
    signaturesBy,
    cosignatures: lines.length - results.length,
  };
}

/**
 * Verifies a witness's cosignature, if there is one, and returns its time in milliseconds.
 * @type {(checkpoint: Checkpoint, witness: NoteKey) => Promise<number | undefined>}
 */
export async function cosignedAt(checkpoint, witness) {
  const [bytes] = checkpoint.signaturesBy(witness);
  if (!bytes) return undefined;
  const time = bigEndian(bytes.slice(0, 8));
  const message = concat(`cosignature/v1\ntime ${time}\n`, checkpoint.text);
  ensure(
    await verifies(witness.key, message, bytes.slice(8)),
    `The cosignature of ${witness.name} is invalid.`,
  );
  return Number(time) * 1000;
}

/**
 * Hashes from a node up to the root. `prefix` is the root of the tree that ends with that node.
 * @type {(hash: Bytes, index: bigint, lastIndex: bigint, path: Bytes[]) =>
 *   Promise<{ root: Bytes, prefix: Bytes } | undefined>}
 */
async function climb(hash, index, lastIndex, path) {
  let [root, prefix] = [hash, hash];
  const siblings = [...path];
  for (let node = index, last = lastIndex; last > 0n; node >>= 1n, last >>= 1n) {
    const isRight = node % 2n === 1n;
    if (!isRight && node === last) continue;
    const sibling = siblings.shift();
    if (!sibling) return undefined;
    root = await (isRight ? sha256([1], sibling, root) : sha256([1], root, sibling));
    if (isRight) prefix = await sha256([1], sibling, prefix);
  }
  return siblings.length === 0 ? { root, prefix } : undefined;
}

/** @type {(tree: Checkpoint, index: bigint, entry: Bytes, path: string[]) => Promise<boolean>} RFC 9162 §2.1.3.2. */
export async function includes(tree, index, entry, path) {
  const result = await climb(await sha256([0], entry), index, tree.size - 1n, path.map(parseHash));
  return index < tree.size && result !== undefined && equal(result.root, tree.root);
}

/** @type {(old: Checkpoint, tree: Checkpoint, path: string[]) => Promise<boolean>} RFC 9162 §2.1.4.2. */
export async function isConsistent(old, tree, path) {
  if (old.size >= tree.size) return old.size === tree.size && path.length === 0 && equal(old.root, tree.root);
  let [node, last] = [old.size - 1n, tree.size - 1n];
  while (node % 2n === 1n) [node, last] = [node >> 1n, last >> 1n];
  const hashes = path.map(parseHash);
  const start = node === 0n ? old.root : hashes.shift();
  const result = start && (await climb(start, node, last, hashes));
  return result !== undefined && equal(result.prefix, old.root) && equal(result.root, tree.root);
}
