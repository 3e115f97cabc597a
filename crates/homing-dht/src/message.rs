//! DHT messages. Their encoding is in [`super::wire`].
//!
//! ```text
//! Ping                          → Pong
//! FindNode {target}             → Nodes {≤ 20 contacts}
//! FindValue {slot}              → Values {≤ 8 values, ≤ 20 contacts}
//! Store {slot, value}           → Stored {verdict}
//! Exchange {known, fresh, …}    → Siblings {contacts, suspected, …}
//! Offer {digests}               → Wanted {digests}
//! Leaving                       (no answer)           any request → Busy
//! ```

use homing_types::NodeId;

use crate::cluster::Leaf;

use super::contact::{Contact, Locator};
use super::value::{Slot, Value};

/// A DHT message with location type `P` and encoded value type `W`.
#[derive(Clone, Debug, PartialEq)]
pub struct Message<P, W> {
    /// The request ID, echoed in the response.
    pub id: u32,
    /// Whether the sender serves: only servers enter tables.
    pub server: bool,
    /// The request or response.
    pub body: Body<P, W>,
}

/// The content of a [`Message`].
#[derive(Clone, Debug, PartialEq)]
pub enum Body<P, W> {
    /// Checks that a node is alive.
    Ping,
    /// Requests the contacts closest to a key.
    FindNode {
        /// The point in ID space.
        target: NodeId,
    },
    /// Requests a slot's values and the contacts closest to it.
    FindValue {
        /// The slot to read.
        slot: Slot,
    },
    /// Asks the receiver to store a value.
    Store {
        /// The slot to write.
        slot: Slot,
        /// The unverified value.
        value: W,
    },
    /// Periodic leafset exchange.
    Exchange {
        /// ID prefixes of the sender's siblings.
        known: Vec<u64>,
        /// Siblings that are new to the sender, in full.
        fresh: Vec<Contact<P>>,
        /// The sender's estimate of the mean session, in seconds.
        session_s: u32,
        /// The sender's cluster, if any.
        leaf: Option<Leaf>,
    },
    /// Digests of values that the sender thinks the receiver should hold.
    Offer {
        /// See [`super::store::digest`].
        digests: Vec<u64>,
    },
    /// The sender is about to stop.
    Leaving,
    /// Answer to `Ping`.
    Pong,
    /// Answer to `FindNode`.
    Nodes {
        /// Closest first.
        contacts: Vec<Contact<P>>,
    },
    /// Answer to `FindValue`.
    Values {
        /// The stored values.
        values: Vec<W>,
        /// Closest first.
        contacts: Vec<Contact<P>>,
    },
    /// Answer to `Store`.
    Stored {
        /// The result of the store.
        verdict: Verdict,
    },
    /// Answer to `Exchange`.
    Siblings {
        /// Nodes close to the requester that it did not list.
        contacts: Vec<Contact<P>>,
        /// Listed prefixes that the responder considers dead.
        suspected: Vec<u64>,
        /// The responder's estimate of the mean session, in seconds.
        session_s: u32,
        /// The responder's cluster, if any.
        leaf: Option<Leaf>,
    },
    /// Answers an `Offer` with the missing digests.
    Wanted {
        /// A subset of what was offered.
        digests: Vec<u64>,
    },
    /// Too many requests of this kind; try another node.
    Busy,
}

/// The result of a `Store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Verdict {
    /// The value was stored.
    Kept = 1,
    /// The same value is already stored.
    Same = 2,
    /// A newer value is already stored.
    Stale = 3,
    /// The value has a bad signature, has expired or belongs to another slot.
    Refused = 4,
    /// The store or the sender's quota is full.
    Full = 5,
}

impl Verdict {
    /// Returns the verdict with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Kept, Self::Same, Self::Stale, Self::Refused, Self::Full]
            .into_iter()
            .find(|v| *v as u8 == number)
    }
}

impl<P, W> Body<P, W> {
    /// Returns whether this is a response.
    #[must_use]
    pub fn is_answer(&self) -> bool {
        use Body::{Busy, Nodes, Pong, Siblings, Stored, Values, Wanted};
        matches!(
            self,
            Pong | Nodes { .. }
                | Values { .. }
                | Stored { .. }
                | Siblings { .. }
                | Wanted { .. }
                | Busy
        )
    }
}

impl<P, W> Body<P, W> {
    /// The names of the request types; see [`Body::kind`].
    pub const KINDS: [&'static str; 7] =
        ["ping", "find-node", "find-value", "store", "exchange", "offer", "other"];

    /// Returns the index into [`Body::KINDS`] used for traffic accounting.
    #[must_use]
    pub fn kind(&self) -> usize {
        match self {
            Self::Ping | Self::Pong => 0,
            Self::FindNode { .. } | Self::Nodes { .. } => 1,
            Self::FindValue { .. } | Self::Values { .. } => 2,
            Self::Store { .. } | Self::Stored { .. } => 3,
            Self::Exchange { .. } | Self::Siblings { .. } => 4,
            Self::Offer { .. } | Self::Wanted { .. } => 5,
            Self::Leaving | Self::Busy => 6,
        }
    }
}

impl<P: Locator, W> Message<P, W> {
    /// Returns the encoded size without encoding the message.
    #[must_use]
    pub fn wire_len<V: Value<Wire = W>>(&self) -> usize {
        super::wire::message_len::<P, V>(self)
    }
}
