//! Malicious DHT nodes. They maintain routing tables and answer pings to stay in the network, but
//! sabotage lookups and stores.

use homing_base::{NodeId, Wall};
use homing_core::cluster::Leaf;
use homing_core::dht::contact::id_prefix;
use homing_core::dht::table::descend;
use homing_core::dht::{Body, Contact, Value, Verdict};

use super::value::{SimLocator, SimValue};

/// Number of colluders in a malicious reply.
const LIE_CONTACTS: usize = 20;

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

/// The set of malicious nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Colluders {
    keys: Vec<u64>,
    contacts: Vec<Contact<SimLocator>>,
}

impl Colluders {
    /// Registers a malicious node.
    pub(crate) fn add(&mut self, contact: &Contact<SimLocator>) {
        let key = id_prefix(&contact.id);
        let at = self.keys.partition_point(|k| *k < key);
        self.keys.insert(at, key);
        self.contacts.insert(at, contact.clone());
    }

    fn closest(&self, target: &NodeId) -> Vec<Contact<SimLocator>> {
        let mut found = Vec::new();
        descend(&self.keys, 0..self.keys.len(), id_prefix(target), &mut |i| {
            found.push(self.contacts[i].clone());
            found.len() < LIE_CONTACTS
        });
        found
    }

    /// Returns a malicious reply, or `None` to handle the message honestly.
    pub(crate) fn answer<V: SimValue>(
        &self,
        role: Role,
        key: &V::Key,
        body: &Body<SimLocator, V::Wire>,
        wall: Wall,
    ) -> Option<Body<SimLocator, <V as Value>::Wire>> {
        match body {
            Body::FindNode { target } => Some(Body::Nodes { contacts: self.closest(target) }),
            Body::FindValue { slot } => {
                let forged = (role == Role::Forger).then(|| V::forge(slot.key, key, wall));
                let values = forged.into_iter().collect();
                Some(Body::Values { values, contacts: self.closest(&slot.key) })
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
