//! Malicious DHT nodes. They maintain routing tables and answer pings to stay in the network, but
//! sabotage lookups and stores.

use homing_dht::cluster::Leaf;
use homing_dht::{Body, Verdict};
use homing_types::{NodeId, Wall};

use super::value::{Contact, SimLocator, SimValue};

/// Number of colluders in a malicious reply.
pub(crate) const LIE_CONTACTS: usize = 20;

/// How a node responds to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Follows the protocol.
    Honest,
    /// Returns only colluders, and acknowledges stores without keeping them.
    Liar,
    /// Behaves like [`Role::Liar`] and also returns forged values.
    Forger,
    /// Replies correctly but late.
    Slow,
}

impl Role {
    /// Returns whether the role is malicious.
    pub(crate) fn lies(self) -> bool {
        matches!(self, Role::Liar | Role::Forger)
    }
}

/// What a malicious node knows when it replies.
pub(crate) struct Liar<'a, V: SimValue> {
    pub role: Role,
    pub key: &'a V::Key,
    pub wall: Wall,
    /// Returns the malicious nodes that are closest to an ID.
    pub colluders: &'a dyn Fn(&NodeId) -> Vec<Contact>,
}

impl<V: SimValue> Liar<'_, V> {
    /// Returns a malicious reply, or `None` to handle the message honestly.
    pub(crate) fn answer(
        &self,
        to: &Body<SimLocator, V::Wire>,
    ) -> Option<Body<SimLocator, V::Wire>> {
        let Self { role, key, wall, colluders } = *self;
        match to {
            Body::FindNode { target } => Some(Body::Nodes { contacts: colluders(target) }),
            Body::FindValue { slot } => {
                let forged = (role == Role::Forger).then(|| V::forge(slot.key, key, wall));
                let values = forged.into_iter().collect();
                Some(Body::Values { values, contacts: colluders(&slot.key) })
            }
            Body::Store { .. } => Some(Body::Stored { verdict: Verdict::Kept }),
            // Report every listed member as dead and understate the cluster's size.
            Body::Exchange { known, session_s, leaf: Some(leaf), .. } => {
                let lie = Leaf { depth: leaf.depth.saturating_add(4), members: 1 };
                let (contacts, suspected, leaf) = (Vec::new(), known.clone(), Some(lie));
                Some(Body::Siblings { contacts, suspected, session_s: *session_s, leaf })
            }
            Body::Offer { .. } => Some(Body::Wanted { digests: Vec::new() }),
            _ => None,
        }
    }
}
