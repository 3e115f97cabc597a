//! Inputs and outputs of the gossip state machine.

use homing_types::NodeId;

use super::message::Message;
use super::value::Value;

/// Monotonic counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Values accepted from peers.
    pub accepted: u64,
    /// Values pushed, counted once per peer.
    pub pushed: u64,
    /// Unacknowledged values that were resent.
    pub resent: u64,
    /// Duplicate values received.
    pub duplicates: u64,
    /// Values older than what is known.
    pub stale: u64,
    /// Values with an invalid signature.
    pub forged: u64,
    /// Values expired or from the future.
    pub untimely: u64,
    /// Messages and values dropped because of a budget.
    pub shed: u64,
    /// Reconciliations started.
    pub rounds: u64,
    /// Reconciliations started by the timer.
    pub timed_rounds: u64,
    /// Reconciliations that found a difference.
    pub differences: u64,
    /// Lazy links made eager.
    pub grafts: u64,
    /// Eager links made lazy by us.
    pub prunes: u64,
    /// Values dropped because of the horizon.
    pub behind: u64,
    /// Messages ignored from muted peers.
    pub muted: u64,
}

impl std::ops::Add for Stats {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            accepted: self.accepted + other.accepted,
            pushed: self.pushed + other.pushed,
            resent: self.resent + other.resent,
            duplicates: self.duplicates + other.duplicates,
            stale: self.stale + other.stale,
            forged: self.forged + other.forged,
            untimely: self.untimely + other.untimely,
            shed: self.shed + other.shed,
            rounds: self.rounds + other.rounds,
            timed_rounds: self.timed_rounds + other.timed_rounds,
            differences: self.differences + other.differences,
            grafts: self.grafts + other.grafts,
            prunes: self.prunes + other.prunes,
            behind: self.behind + other.behind,
            muted: self.muted + other.muted,
        }
    }
}

/// An input to the gossip state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum GossipInput<V: Value> {
    /// A peer that supports gossip has connected.
    PeerUp {
        /// The connected peer.
        peer: NodeId,
    },
    /// The last link to a peer has closed.
    PeerDown {
        /// The disconnected peer.
        peer: NodeId,
    },
    /// A message has arrived.
    Message {
        /// The authenticated sender.
        from: NodeId,
        /// The decoded message.
        message: Message<V::Wire>,
    },
    /// Publishes a verified value: this node's own, or one registered with it.
    Publish(V),
    /// Time has passed.
    Wakeup,
}

/// An action for the caller to perform, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum GossipOutput<V: Value> {
    /// Sends a message to a connected peer.
    Send {
        /// The receiving peer.
        to: NodeId,
        /// The message to send.
        message: Message<V::Wire>,
    },
    /// A new value has been verified.
    Accepted {
        /// The new value.
        value: V,
        /// The peer that sent it.
        from: NodeId,
        /// The reported hop count.
        hops: u8,
        /// Whether the table has it now.
        kept: bool,
    },
    /// A signer signed two values with the same sequence. Reported once per sequence.
    Equivocation {
        /// The value that is served.
        kept: V,
        /// The conflicting value.
        other: V,
    },
    /// Saves a value, replacing the signer's previous one.
    Persist {
        /// The value to save.
        value: V,
        /// This node published it.
        local: bool,
    },
    /// Deletes a signer's saved value.
    Forget(NodeId),
    /// A peer has misbehaved and is temporarily ignored.
    Muted {
        /// The muted peer.
        peer: NodeId,
    },
}
