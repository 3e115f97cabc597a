// Fills a daemon with agents by sending signed records to its registry (spec/02-agent-record.md).

import assert from "node:assert/strict";
import { createPrivateKey, generateKeyPairSync, sign } from "node:crypto";
import { concat } from "../../assets/verify/bytes.js";
import { byteString, decode } from "../../assets/verify/cbor.js";
import { eventually } from "./mesh.js";

export const REGISTRY = {
  HOMING_REGISTRY_ENABLED: "true",
  HOMING_REGISTRY_LISTEN: "127.0.0.1:0",
  HOMING_REGISTRY_RATE_PER_SECOND: "0",
};

const text = (value) => concat([0x60 + value.length], value);
const uint64 = (value) => concat([0x1b], Buffer.from(value.toString(16).padStart(16, "0"), "hex"));
const list = (items) => concat([0x80 + items.length], ...items);
const map = (fields) =>
  concat(
    [0xa0 + Object.keys(fields).length],
    ...Object.entries(fields).flatMap(([n, v]) => [[Number(n)], v]),
  );

export const crowdName = (number) => `agent-${String(number).padStart(5, "0")}`;

function signed(privateKey, purpose, fields) {
  const [header, payload] = [[0x43, 0xa1, 0x01, 0x27], byteString(map(fields))];
  const covered = concat([0x84], text("Signature1"), header, byteString(concat(purpose)), payload);
  return concat([0xd2, 0x84], header, [0xa0], payload, byteString(sign(null, covered, privateKey)));
}

/** Reads the invitation and its key from a token (spec/20-fleets.md). */
function invitationOf(token) {
  const digits = [...token.slice("homingfleet1".length)].map((c) =>
    "abcdefghijklmnopqrstuvwxyz234567".indexOf(c),
  );
  const bits = digits.map((digit) => digit.toString(2).padStart(5, "0")).join("");
  const { 1: seed, 2: notices } = decode(
    Uint8Array.from(bits.match(/.{8}/g), (byte) => Number.parseInt(byte, 2)),
  );
  const der = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), seed]);
  const notice = notices.find((bytes) => decode(decode(bytes).content[2])[5][0] === 7n);
  return { notice, key: createPrivateKey({ key: der, format: "der", type: "pkcs8" }) };
}

function record(name, service, fleet) {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const key = byteString(publicKey.export({ type: "spki", format: "der" }).subarray(-32));
  const [now, end] = [uint64(Date.now()), uint64(Date.now() + 12 * 3_600_000)];
  const fields = { 1: key, 2: key, 3: now, 4: now, 5: end, 6: text(name), 7: list([]), 8: list([]) };
  fields[9] = list([text(service)]);
  fields[11] = list(fleet ? [] : [text("<b>spot")]);
  if (fleet) {
    const terms = map({ 1: key, 2: text(name), 3: list([text(fleet.tag)]), 6: now, 7: now, 8: end });
    const certificate = signed(fleet.key, "homing fleet certificate v1", {
      1: byteString(fleet.notice),
      2: terms,
    });
    const membership = { 1: byteString(certificate), 2: byteString(new Uint8Array(32)) };
    fields[15] = list([byteString(signed(privateKey, "homing fleet membership v1", membership))]);
  }
  return signed(privateKey, "homing agent record v1", fields);
}

async function register(hub, size, recordOf) {
  const url = `http://${hub.info.serving_registry.listen}/v1/entities`;
  let next = 0;
  const send = async () => {
    while (next < size) {
      const body = recordOf(++next);
      await eventually(async () => {
        const response = await fetch(url, {
          method: "POST",
          headers: { "content-type": "application/cose" },
          body,
        });
        assert(response.ok, await response.text());
      });
    }
  };
  await Promise.all(Array.from({ length: 8 }, send));
}

export async function startCrowd(mesh, size) {
  const hub = await mesh.isolated("hub", REGISTRY);
  await register(hub, size, (number) => record(crowdName(number), "mcp"));
  await eventually(async () => assert.equal((await hub.json("api", "GET", "/v1/agents")).total, size));
  return hub;
}

/** Adds members that never run to the only fleet of `admin`, which must have the settings in REGISTRY. */
export async function enlist(admin, size, tag, service) {
  const members = async () => (await admin.json("api", "GET", "/v1/fleets")).fleets[0].members;
  const before = await members();
  const fleet = { ...invitationOf((await admin.json("fleet", "invite", "--tag", tag)).token), tag };
  await register(admin, size, (number) =>
    record(`${tag}-${String(number).padStart(3, "0")}`, service, fleet),
  );
  await eventually(async () => assert.equal(await members(), before + size));
}
