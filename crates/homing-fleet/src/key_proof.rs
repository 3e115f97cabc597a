//! The proof that an agent holds a key that can sign a fleet's policy (`spec/24-reports.md`).

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use homing_types::fleet::Ledger;
use homing_types::{IdentityKey, NodeId, PublicKey, Wall, cbor, sign1};
use minicbor::{Decode, Encode};

use crate::keyring::Keyring;

const AAD: &[u8] = b"homing call summary reader v1";
const PROOF_BYTES_MAX: usize = 256;
/// How far the proof's time may be from the verifier's, either way.
const AGE_MAX: Duration = Duration::from_secs(3_600);

#[derive(Encode, Decode)]
#[cbor(map)]
struct Claim {
    #[n(1)]
    fleet: PublicKey,
    #[n(2)]
    key: PublicKey,
    #[n(3)]
    holder: NodeId,
    #[n(4)]
    signed: Wall,
}

impl Keyring {
    /// Proves that `holder` has such a key, if this keyring does.
    pub fn prove_key(&self, now: Wall, ledger: &Ledger, holder: NodeId) -> Option<String> {
        let key = self.key(ledger.name()).ok()?;
        ledger.may_administer(key.public()).then(|| sign(now, ledger, &key, holder))
    }
}

fn sign(now: Wall, ledger: &Ledger, key: &IdentityKey, holder: NodeId) -> String {
    let claim = Claim { fleet: ledger.id().0, key: key.public(), holder, signed: now };
    BASE64URL_NOPAD.encode(&sign1::sign_with_aad(key, AAD, &cbor::encode(&claim)))
}

/// Returns whether the proof is valid for this fleet and for the peer that has presented it.
pub fn verify(now: Wall, ledger: &Ledger, peer: NodeId, proof: &str) -> bool {
    let Ok(bytes) = BASE64URL_NOPAD.decode(proof.as_bytes()) else { return false };
    let Ok((payload, signature)) = sign1::parse(&bytes, PROOF_BYTES_MAX) else { return false };
    let Ok(claim) = cbor::decode::<Claim>(payload, PROOF_BYTES_MAX) else { return false };
    claim.fleet == ledger.id().0
        && claim.holder == peer
        && now.since(claim.signed).max(claim.signed.since(now)) <= AGE_MAX
        && ledger.may_administer(claim.key)
        && sign1::verify_with_aad(&claim.key, AAD, payload, &signature)
}

#[cfg(test)]
mod tests {
    use homing_types::fleet::FleetId;

    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_holder_the_fleets_key_and_an_hour() {
        let (key, other) = (IdentityKey::from_seed([1; 32]), IdentityKey::from_seed([2; 32]));
        let ledger = Ledger::new(FleetId(key.public()), "research".parse().unwrap());
        let (now, holder) = (Wall(1_800_000_000_000), NodeId([3; 32]));
        let proof = sign(now, &ledger, &key, holder);
        assert!(verify(now, &ledger, holder, &proof));
        assert!(!verify(now, &ledger, NodeId([4; 32]), &proof));
        assert!(!verify(now.after(2 * AGE_MAX), &ledger, holder, &proof));
        assert!(!verify(now, &ledger, holder, &sign(now, &ledger, &other, holder)));
    }
}
