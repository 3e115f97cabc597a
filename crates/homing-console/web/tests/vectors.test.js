// Runs the browser's verifier on the vectors that the Rust tests use.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { decode } from "../assets/verify/cbor.js";
import { verifies } from "../assets/verify/crypto.js";
import { sees } from "./support/browser.js";
import { browser, cleanUpAfterTests, mesh } from "./support/fixture.js";
import { eventually } from "./support/mesh.js";

const agent = await mesh.isolated("auditor");
cleanUpAfterTests();

const vectors = (name) =>
  JSON.parse(readFileSync(new URL(`../../../../spec/vectors/${name}.json`, import.meta.url)));
const base64 = (bytes) => Buffer.from(bytes, "hex").toString("base64");
const VECTOR_TIME = Date.parse("2026-11-21T03:00:00Z");

/** The check that must fail for each error of the Rust verifier. */
const CHECKS = {
  Schema: "Format",
  Shape: "Format",
  Undelegated: "Key delegations",
  Witness: "Cosignatures",
  Stolen: "Entry signature",
  OtherLog: "Entry signature",
  "Entry.Signature": "Entry signature",
  "Proof.NotIncluded": "Inclusion",
  "Proof.Checkpoint": "Checkpoint signature",
  Binding: "Owner's binding",
  OtherName: "Owner's binding",
  "Record.Expired": "Validity",
};

/** Returns a function that verifies a proof in Chromium and returns the failed check, or "valid". */
async function verifier(module) {
  const page = await browser.sharedPage(agent);
  const run = async ([module, json, now]) => {
    const [verify] = Object.values(await import(`/assets/verify/${module}.js`));
    return (await verify(json, now)).failure?.name ?? "valid";
  };
  return (proof, now = VECTOR_TIME) => page.evaluate(run, [module, JSON.stringify(proof), now]);
}

function flip(encoded, position) {
  const bytes = Buffer.from(encoded, "base64");
  bytes[position] ^= 1 << (position % 8);
  return bytes.toString("base64");
}

test("audit bundles pass or fail as they do in Rust", async () => {
  const [verify, { valid, invalid }] = [await verifier("audit"), vectors("audit")];
  for (const { name, bundle } of valid) assert.equal(await verify(bundle), "valid", name);
  for (const { name, bundle, entry, error } of invalid) {
    const result = await verify(bundle ?? { ...valid[0].bundle, entry: base64(entry) });
    assert.equal(result, bundle ? CHECKS[error] : "Entry signature", name);
  }
});

test("a changed bit in an entry or a cosignature fails that check", async () => {
  const [verify, { bundle }] = [await verifier("audit"), vectors("audit").valid[0]];
  for (let position = 0; position < atob(bundle.entry).length; position += 3) {
    assert.equal(await verify({ ...bundle, entry: flip(bundle.entry, position) }), "Entry signature");
  }
  for (const position of [11, 12, 75]) {
    const proof = bundle.proof.replace(/\S+(?=\n$)/, (signature) => flip(signature, position));
    assert.equal(await verify({ ...bundle, proof }), "Cosignatures");
  }
});

test("an anchored checkpoint must extend the proven one, at every size", async () => {
  const [verify, bundles] = [await verifier("audit"), []];
  for (let round = 0; round < 8; round++) {
    bundles.push(await eventually(() => agent.json("api", "GET", "/v1/audit/0/proof")));
    await agent.run("publish", `name-${round}`, "/ipfs/bafkqaaa");
  }
  for (const bundle of bundles) {
    const [, size] = /\n\n.+\n(\d+)\n/.exec(bundle.proof);
    const { proof } = await agent.json("api", "GET", `/v1/audit/consistency?old=${size}`);
    const [, head, checkpoint] = /^(.*?)\n\n(.*)$/s.exec(proof);
    const anchored = (consistency) => ({ ...bundle, anchors: [{ type: "evm", checkpoint, consistency }] });
    const path = head.split("\n").slice(1);
    assert.equal(await verify(anchored(path)), "valid");
    for (const [n, hash] of path.entries())
      assert.equal(await verify(anchored(path.with(n, flip(hash, 0)))), "Anchored checkpoint");
  }
});

test("references pass or fail as they do in Rust and in boxo", async () => {
  const [verify, { valid, invalid }, boxo] = [
    await verifier("reference"),
    vectors("reference"),
    vectors("ipns-boxo"),
  ];
  const unpack = (hex) => {
    const { 1: key, 2: record, 3: binding } = decode(Buffer.from(hex, "hex"));
    const ipns = `k${BigInt(`0x0172002408011220${key.toString("hex")}`).toString(36)}`;
    return { ipns, record: base64(record), binding: base64(binding) };
  };
  for (const { reference } of valid) assert.equal(await verify(unpack(reference)), "valid");
  for (const { name, hex, at, error } of invalid) {
    if (error.startsWith("Encoding")) assert.throws(() => unpack(hex), /truncated/);
    else assert.equal(await verify(unpack(hex), Date.parse(at)), CHECKS[error], name);
  }
  for (const vector of boxo.records) {
    const result = await verify({ ipns: boxo.name, record: base64(vector.hex) });
    assert.equal(result === "valid", vector.boxo === "accepted", vector.case);
  }
});

test("agent records need a valid signature and must be current", async () => {
  const [verify, { valid, invalid }] = [await verifier("record"), vectors("record")];
  for (const { name, bytes, now } of valid) {
    assert.equal(await verify({ record: base64(bytes) }, now), name === "tombstone" ? "Validity" : "valid");
  }
  for (const { name, bytes, now } of invalid.filter(({ error }) =>
    /^(Signature|Encoding|Expired)/.test(error),
  )) {
    assert.notEqual(await verify({ record: base64(bytes) }, now), "valid", name);
  }
});

test("working keys sign for their root, unless the proof shows them to be stolen", async () => {
  const [audit, record] = [await verifier("audit"), await verifier("record")];
  const { valid, invalid, records } = vectors("audit-keys");
  for (const { name, bundle } of valid) assert.equal(await audit(bundle), "valid", name);
  for (const { name, bundle, error } of invalid) assert.equal(await audit(bundle), CHECKS[error], name);
  assert.equal(await record({ record: records.current }, records.now), "valid");
  assert.equal(await record({ record: records.retirement }, records.now), "Validity");
  for (let position = 0; position < 190; position += 7) {
    assert.equal(await record({ record: flip(records.current, position) }, records.now), "Record signature");
  }
});

test("a key of small order verifies nothing", async () => {
  const identity = (length) => new Uint8Array(length).fill(1, 0, 1);
  assert.equal(await verifies(identity(32), new Uint8Array(1), identity(64)), false);
});

test("a proof from another agent can be opened as a file saved on Windows", async () => {
  const json = JSON.stringify(vectors("audit").valid[2].bundle, null, 2).replaceAll("\n", "\r\n");
  const page = await browser.sharedPage(agent);
  await page.goto("/audit/verify");
  await sees(page, "Paste or open");
  await page.getByLabel("Open a file").setInputFiles(mesh.file("proof.json", `\ufeff${json}`));
  await sees(page, "The same log was seen by 5c29b78f10");
  await sees(page, "to: mutual");
});
