// Verifies an audit proof bundle (spec/14-audit.md).

import { equal, fromBase64, hex } from "./bytes.js";
import { CLOCK_SKEW_MS, nodeId, openSigned, sha256 } from "./crypto.js";
import { ensure, report } from "./report.js";
import {
  cosignedAt,
  includes,
  isConsistent,
  openCheckpoint,
  parseKey,
  parseProof,
  SIGNATURES_MAX,
} from "./tlog.js";

/**
 * @import { Checkpoint, NoteKey } from "./tlog.js"
 * @import { Checklist } from "./report.js"
 */

const ENTRY = { name: "audit entry", keyField: 2, bytesMax: 4096 };
const DELEGATION = { name: "key delegation", keyField: 1, bytesMax: 1000 };
const LOG = { purpose: "audit log", type: 1, name: /^homing\.audit\/([0-9a-f]{64})\/\d+$/ };
const WITNESS = { purpose: "audit cosigner", type: 4, name: /^homing\.witness\/([0-9a-f]{64})$/ };

/** @type {Record<number, string[]>} The name of each kind of fact, then of its fields from key 1 on. */
const FACTS = {
  1: ["record", "sequence", "old", "new", "record", "withdrawn"],
  2: ["reference", "subject", "sequence", "previous", "value"],
  3: ["trust", "subject", "from", "to", "ours", "theirs", "limits", "services"],
  4: ["key", "event", "subject", "key"],
  5: ["evidence", "subject", "evidence", "digest", "verdict"],
  6: ["role", "subject", "on"],
  7: ["fleet", "fleet", "name", "event", "subject", "detail"],
};

/** @param {string} json */
export const verifyBundle = (json) =>
  report(json, async (bundle, list) => {
    ensure(bundle?.schema === "homing.audit_proof/v1", "This is not a homing.audit_proof/v1 bundle.");
    const { delegations, witnesses = [], anchors = [] } = bundle;
    ensure(
      [delegations, witnesses, anchors].every(({ length }) => length <= SIGNATURES_MAX + 1),
      "A list is too long.",
    );
    const bytes = fromBase64(bundle.entry);
    const { index, path, note } = parseProof(bundle.proof);

    list.begin("Key delegations");
    const delegated = [];
    for (const text of delegations) delegated.push(await openSigned(fromBase64(text), DELEGATION));
    const log = await delegatedKey(delegated, bundle.log_key, LOG);
    list.end(`The log's key belongs to ${log.owner.slice(0, 10)}.`);

    list.begin("Entry signature");
    ensure(bytes.length <= ENTRY.bytesMax, "The audit entry is too large.");
    const entry = await openSigned(bytes, ENTRY);
    ensure(equal(entry[1], await sha256(log.name)), "The entry was signed for a different log.");
    const signers = [entry, ...delegated].map(({ signer }) => signer);
    const isStolen = signers.some((a) => signers.some((b) => equal(a.root, b.root) && a.issued < b.epoch));
    ensure(!isStolen, "A part of the proof was signed by a key that was reported stolen.");
    const facts = describe(entry, await nodeId(entry[2]));
    list.end(`${facts.author.slice(0, 10)} signed this entry for this log.`);

    list.begin("Checkpoint signature");
    const checkpoint = await openCheckpoint(note, log);
    list.end(`The log signed root ${hex(checkpoint.root).slice(0, 10)} at size ${checkpoint.size}.`);

    list.begin("Inclusion");
    ensure(
      await includes(checkpoint, index, bytes, path),
      `The hashes do not lead from entry ${index} to the signed root.`,
    );
    list.end(`The hashes lead from entry ${index} to that root.`);

    list.begin("Cosignatures");
    const keys = [];
    for (const text of new Set(witnesses)) keys.push(await delegatedKey(delegated, text, WITNESS));
    await checkWitnesses(list, checkpoint, keys, entry[5]);
    await checkAnchors(list, checkpoint, log, anchors);
    return { index, owner: log.owner, ...facts };
  });

/** @type {(delegations: any[], text: string, role: typeof LOG) => Promise<NoteKey & { owner: string }>} */
async function delegatedKey(delegations, text, role) {
  const key = await parseKey(text, role.type);
  const owner = role.name.exec(key.name)?.[1];
  for (const { 1: identity, 2: purpose, 3: delegate, 4: name } of delegations) {
    const fits = purpose === role.purpose && name === key.name && equal(delegate, key.key);
    if (fits && owner && owner === (await nodeId(identity))) return { ...key, owner };
  }
  throw new Error(`The key ${key.name} was not delegated by its owner.`);
}

/**
 * @type {(list: Checklist, checkpoint: Checkpoint, keys: (NoteKey & { owner: string })[], dated: bigint) =>
 *   Promise<void>}
 */
async function checkWitnesses(list, checkpoint, keys, dated) {
  const names = [];
  for (const key of keys) {
    const time = await cosignedAt(checkpoint, key);
    if (time === undefined) continue;
    ensure(dated <= time + CLOCK_SKEW_MS, "The entry is dated later than a cosignature that covers it.");
    names.push(key.owner.slice(0, 10));
  }
  const others =
    checkpoint.cosignatures > names.length ? "\nOther witnesses need homing verify --witness KEY." : "";
  if (names.length > 0) list.end(`The same log was seen by ${names.join(", ")}.${others}`);
  else
    list.end(`No peer has cosigned it, so others could have been shown a different log.${others}`, "absent");
}

/** @type {(list: Checklist, checkpoint: Checkpoint, log: NoteKey, anchors: any[]) => Promise<void>} */
async function checkAnchors(list, checkpoint, log, anchors) {
  for (const anchor of anchors) {
    list.begin("Anchored checkpoint");
    const anchored = await openCheckpoint(anchor.checkpoint, log);
    ensure(
      await isConsistent(checkpoint, anchored, anchor.consistency ?? []),
      "It does not extend the proven checkpoint.",
    );
    list.end(`The checkpoint of size ${anchored.size} extends this one.`);
    list.begin("Anchor receipt");
    list.end("The browser does not check transactions or time stamps. Use homing verify.", "absent");
  }
}

/** @type {(entry: any, author: string) => Record<string, any>} */
function describe({ 5: time, 6: [number, [fields]] }, author) {
  ensure(number in FACTS, "The entry is of an unknown kind.");
  const [kind, ...names] = FACTS[number];
  const values = names.map((name, n) => [name, fields[n + 1]]).filter(([, value]) => value !== undefined);
  return {
    author,
    time: new Date(Number(time)).toISOString(),
    kind,
    ...(kind === "record" && { subject: author, withdrawn: false }),
    ...Object.fromEntries(
      values.map(([name, value]) => [name, typeof value === "object" ? hex(value) : value]),
    ),
  };
}
