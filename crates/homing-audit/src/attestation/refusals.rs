//! Remembers which peers have said that they reject this agent's evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_home::health::Health;
use homing_types::attestation::printable;
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;

const CODE: &str = "attestation_rejected_by_peer";
/// A verifier challenges a rejected peer every 30 s, so silence means that it requires nothing.
const LIFETIME: Duration = Duration::from_secs(75);
/// The peers that the condition names. Further ones are ignored until one of these accepts.
const PEERS_MAX: usize = 3;

/// The current refusals: for each peer, when its refusal ends and its description.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<NodeId, (Mono, String)>>);

impl Refusals {
    /// Notes a peer's verdict. `now` is the time since boot.
    pub(super) fn on_verdict(
        &self,
        now: Mono,
        (peer, label): (NodeId, &str),
        objection: Option<&str>,
        health: &Health,
    ) {
        let mut refusals = self.0.lock();
        refusals.retain(|other, (until, _)| *other != peer && *until > now);
        if let Some(reason) = objection.filter(|_| refusals.len() < PEERS_MAX) {
            refusals.insert(peer, (now.after(LIFETIME), format!("{label}: {}", printable(reason))));
        }
        let texts: Vec<_> = refusals.values().map(|(_, text)| text.as_str()).collect();
        match refusals.values().map(|(until, _)| *until).max() {
            Some(until) => health.raise_until(CODE, texts.join("; "), until),
            None => health.clear(CODE),
        }
    }
}

#[cfg(test)]
mod tests {
    use homing_types::IdentityKey;

    use homing_os::clock::since_boot;

    use super::*;

    #[test]
    fn one_peer_that_accepts_does_not_hide_another_that_refuses() {
        let (refusals, health, now) = (Refusals::default(), Health::default(), since_boot());
        let [a, b] = [1, 2].map(|n| IdentityKey::from_seed([n; 32]).node_id());
        refusals.on_verdict(now, (a, "a"), Some("no\x1btpm"), &health);
        refusals.on_verdict(now, (b, "b"), Some("no sgx"), &health);
        refusals.on_verdict(now, (b, "b"), None, &health);
        assert_eq!(health.text_of(CODE).as_deref(), Some("a: no tpm"));
        refusals.on_verdict(now.after(LIFETIME), (b, "b"), None, &health);
        assert!(!health.holds(CODE));
    }
}
