//! Relays that look after a fleet: they confirm members of every tag, and keep audit logs.
//!
//! Such a relay is a confirm-only delegate whose tags include [`EVERY_TAG`].

use std::collections::BTreeSet;

use super::Ledger;
use crate::fleet::Body;
use crate::fleet::limits::{CONFIRMER_KEYS, CONFIRMER_TAGS_MAX, EVERY_TAG};
use crate::{IdentityKey, Name, PublicKey, RelayRef, Wall};

/// Derives the keys with which a relay confirms members, so that none has to be carried to it. There
/// are several, because a fleet that has revoked one cannot trust it again.
#[must_use]
pub fn confirmer_keys(relay: &IdentityKey) -> Vec<IdentityKey> {
    let secret = |number| relay.derive_secret(&format!("fleet confirmer {number}"));
    (0..CONFIRMER_KEYS).map(|number| IdentityKey::from_seed(*secret(number))).collect()
}

/// Returns the name under which a relay is a delegate, such as `relay-example-net-3340`.
#[must_use]
pub fn confirmer_name(relay: &RelayRef) -> Name {
    let place = relay.authority().to_ascii_lowercase();
    let mut parts: Vec<_> = place.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    parts.retain(|part| !part.is_empty());
    if !place.starts_with("relay") {
        parts.insert(0, "relay");
    }
    let text = format!("{:.63}", parts.join("-"));
    text.trim_end_matches('-').parse().expect("letters, digits and inner hyphens make a name")
}

impl Ledger {
    /// Returns whether a key confirms the members of every tag, and can do nothing else.
    #[must_use]
    pub fn is_trusted_relay(&self, key: &PublicKey) -> bool {
        self.confirmer_tags(key).is_some_and(|tags| tags.iter().any(|t| t.as_str() == EVERY_TAG))
    }

    /// Lists the keys and names of the relays that look after the fleet.
    pub fn trusted_relays(&self) -> impl Iterator<Item = (&PublicKey, &Name)> {
        self.delegates().filter(|(key, _)| self.is_trusted_relay(key))
    }

    /// Returns when a relay's key was retired, unless it has been declared stolen.
    #[must_use]
    pub fn retirement(&self, key: &PublicKey) -> Option<Wall> {
        *self.retired.get(key)?
    }

    /// Prepares the notice that trusts a relay's key, or returns `None` if it is trusted already.
    #[must_use]
    pub fn relay_trust(&self, key: PublicKey, name: Name) -> Option<Body> {
        if self.is_trusted_relay(&key) {
            return None;
        }

        // Of several lists for one key the longest applies, so this one extends any earlier list.
        let listed = self.confirmer_tags(&key).unwrap_or_default();
        let mut tags: BTreeSet<Name> =
            listed.iter().take(CONFIRMER_TAGS_MAX - 1).cloned().collect();
        tags.insert(EVERY_TAG.parse().expect("a valid name"));
        Some(Body::Confirmer { key, name, tags: tags.into_iter().collect() })
    }
}
