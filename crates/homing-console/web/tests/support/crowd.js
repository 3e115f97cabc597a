// Fills a daemon with agents by sending signed records to its registry (spec/02-agent-record.md).

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { concat } from "../../assets/verify/bytes.js";
import { byteString } from "../../assets/verify/cbor.js";
import { eventually } from "./mesh.js";

const text = (value) => concat([0x60 + value.length], value);
const uint64 = (value) => concat([0x1b], Buffer.from(value.toString(16).padStart(16, "0"), "hex"));

export const crowdName = (number) => `agent-${String(number).padStart(5, "0")}`;

function record(name) {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const key = byteString(publicKey.export({ type: "spki", format: "der" }).subarray(-32));
  const [now, end] = [uint64(Date.now()), uint64(Date.now() + 12 * 3_600_000)];
  const [none, services, tags] = [[0x80], concat([0x81], text("mcp")), concat([0x81], text("<b>spot"))];
  const fields = {
    1: key,
    2: key,
    3: now,
    4: now,
    5: end,
    6: text(name),
    7: none,
    8: none,
    9: services,
    11: tags,
  };
  const payload = byteString(
    concat([0xaa], ...Object.entries(fields).flatMap(([n, value]) => [[Number(n)], value])),
  );
  const header = [0x43, 0xa1, 0x01, 0x27];
  const signed = concat(
    [0x84],
    text("Signature1"),
    header,
    byteString(concat("homing agent record v1")),
    payload,
  );
  return concat([0xd2, 0x84], header, [0xa0], payload, byteString(sign(null, signed, privateKey)));
}

export async function startCrowd(mesh, size) {
  const hub = await mesh.isolated("hub", {
    HOMING_REGISTRY_ENABLED: "true",
    HOMING_REGISTRY_LISTEN: "127.0.0.1:0",
    HOMING_REGISTRY_RATE_PER_SECOND: "0",
  });
  const url = `http://${hub.info.serving_registry.listen}/v1/entities`;
  let next = 0;
  const register = async () => {
    while (next < size) {
      const body = record(crowdName(++next));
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
  await Promise.all(Array.from({ length: 8 }, register));
  await eventually(async () => assert.equal((await hub.json("api", "GET", "/v1/agents")).total, size));
  return hub;
}
