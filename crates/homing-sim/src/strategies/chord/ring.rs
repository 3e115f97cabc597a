//! Positions on the ring.

use homing_dht::contact::id_prefix;

use crate::dht::value::Contact;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(super) at: u64,
    pub(super) handle: u32,
}

impl Peer {
    pub(super) fn of(contact: &Contact) -> Self {
        Self { at: id_prefix(&contact.id), handle: contact.place.handle }
    }
}

/// Returns whether `x` lies in (after, upto] on the ring; the whole ring if both are equal.
pub(super) fn between(x: u64, after: u64, upto: u64) -> bool {
    let (x, upto) =
        (x.wrapping_sub(after).wrapping_sub(1), upto.wrapping_sub(after).wrapping_sub(1));
    x <= upto
}
