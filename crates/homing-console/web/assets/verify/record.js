// Verifies that an agent record was signed by the key behind an address (spec/02-agent-record.md).

import { fromBase64 } from "./bytes.js";
import { CLOCK_SKEW_MS, nodeId, openSigned } from "./crypto.js";
import { ensure, report } from "./report.js";

const RECORD = { name: "agent record", keyField: 1, bytesMax: 1000, mayRetire: true };

/** @param {string} json */
export const verifyRecord = (json, now = Date.now()) =>
  report(json, async (proof, list) => {
    list.begin("Record signature");
    const record = await openSigned(fromBase64(proof.record), RECORD);
    const { 1: key, 5: expires, 6: name, 13: withdrawn, signer } = record;
    const id = await nodeId(key);
    list.end(
      `The key behind ${id.slice(0, 10)} signed it and claims ${name ? `the name ${name}` : "no name"}.`,
    );

    list.begin("Validity");
    ensure(signer.key, "The address has been retired.");
    ensure(signer.issued <= now + CLOCK_SKEW_MS, "The key certificate is dated in the future.");
    ensure(!withdrawn, "The agent has withdrawn its record.");
    ensure(expires > now, "The record has expired.");
    // The URL parser produces the canonical form of an IPv6 address (RFC 5952).
    const groups = `fd${id.slice(0, 30)}`.match(/.{4}/g)?.join(":");
    return { node_id: id, address: new URL(`http://[${groups}]`).hostname.slice(1, -1) };
  });
