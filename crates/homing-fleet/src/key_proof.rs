//! Makes and checks the [`KeyProof`] with which an administrator reads members' reports and logs.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_types::fleet::{KeyProof, Ledger};
use homing_types::{IdentityKey, NodeId, Wall};

use crate::keyring::Keyring;

/// How far the proof's time may be from the verifier's, either way.
const AGE_MAX: Duration = Duration::from_secs(3_600);

impl Keyring {
    /// Proves that `holder` has a key that can sign the policy, if this keyring does.
    pub fn prove_key(&self, now: Wall, ledger: &Ledger, holder: NodeId) -> Option<String> {
        let key = self.key(ledger.name()).ok()?;
        ledger.may_administer(key.public()).then(|| sign(now, ledger, &key, holder))
    }

    /// Makes the command with which `holder` is told of the members without being one, if this
    /// keyring has any key of the fleet.
    pub fn show_key(&self, now: Wall, ledger: &Ledger, holder: NodeId) -> Option<Command> {
        let key = self.key(ledger.name()).ok()?;
        let proof = KeyProof::sign(now, ledger.id(), &key, holder);
        Some(Command::Fleet(FleetCommand::ShowKey(ledger.id(), proof)))
    }
}

fn sign(now: Wall, ledger: &Ledger, key: &IdentityKey, holder: NodeId) -> String {
    BASE64URL_NOPAD.encode(&KeyProof::sign(now, ledger.id(), key, holder))
}

/// Returns whether the proof is valid for this fleet and for the peer that has presented it.
pub fn verify(now: Wall, ledger: &Ledger, peer: NodeId, proof: &str) -> bool {
    let Ok(bytes) = BASE64URL_NOPAD.decode(proof.as_bytes()) else { return false };
    let Ok(proof) = KeyProof::verify(&bytes, ledger.id(), peer) else { return false };
    now.since(proof.signed).max(proof.signed.since(now)) <= AGE_MAX
        && ledger.may_administer(proof.key)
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
