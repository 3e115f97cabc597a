//! Inputs and outputs of the DHT state machine.

use std::time::Duration;

use homing_types::NodeId;

use super::contact::Contact;
use super::message::Message;
use super::value::{Slot, Value};

/// One request of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The queried node.
    pub peer: NodeId,
    /// Hops from the local table.
    pub depth: u8,
    /// The time since the lookup started.
    pub at: Duration,
    /// Whether an answer came.
    pub answered: bool,
}

/// Monotonic counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Requests sent.
    pub requests: u64,
    /// Requests not answered within their RTO.
    pub timeouts: u64,
    /// Responses that matched no request.
    pub unsolicited: u64,
    /// Values that did not verify, in answers or stores.
    pub unverified: u64,
    /// Requests refused because of rate or quota.
    pub shed: u64,
    /// Contacts evicted.
    pub evicted: u64,
    /// Contacts replaced by faster ones.
    pub replaced: u64,
    /// Region queries made.
    pub regions: u64,
    /// Leafset exchanges begun.
    pub exchanges: u64,
}

/// Matches a command to its [`DhtOutput::Done`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandId(pub u64);

/// An input to the DHT.
#[derive(Clone, Debug)]
pub enum DhtInput<P, V: Value> {
    /// A message from an authenticated peer.
    Message {
        /// The sending node.
        from: Contact<P>,
        /// The decoded message.
        message: Message<P, V::Wire>,
    },
    /// A peer cannot be reached, or its connection broke.
    PeerGone {
        /// The unreachable peer.
        peer: NodeId,
    },
    /// A peer may no longer take part.
    Excluded {
        /// The peer to forget.
        peer: NodeId,
    },
    /// Messages to a peer are waiting for a connection.
    Dialling {
        /// The peer being dialled.
        peer: NodeId,
    },
    /// A connection is established and its queued messages are being sent.
    Connected {
        /// The connected peer.
        peer: NodeId,
    },
    /// A peer's address has changed.
    Moved {
        /// The updated contact.
        contact: Contact<P>,
    },
    /// A server that is not in the table has connected, possibly from another network.
    Stranger {
        /// The unknown server.
        contact: Contact<P>,
    },
    /// A command from the agent.
    Command {
        /// The ID to report the result under.
        id: CommandId,
        /// The operation to run.
        command: DhtCommand<P, V>,
    },
    /// A deadline passed.
    Wakeup,
}

/// An operation that the agent can request.
#[derive(Clone, Debug)]
pub enum DhtCommand<P, V> {
    /// Finds the k nodes closest to a key.
    FindNode {
        /// The key to search for.
        target: NodeId,
    },
    /// Finds the values in a slot.
    FindValue {
        /// The slot to read.
        slot: Slot,
    },
    /// Stores a value on the k closest nodes.
    Put {
        /// The slot to write.
        slot: Slot,
        /// The value to store.
        value: V,
        /// Whether to republish the value periodically.
        keep: bool,
    },
    /// Joins the network.
    Join {
        /// Bootstrap contacts, which get no special trust.
        seeds: Vec<Contact<P>>,
    },
    /// Notifies the siblings that this node is leaving.
    Leave,
}

/// An action for the caller to perform, in order.
#[derive(Clone, Debug)]
pub enum DhtOutput<P, V: Value> {
    /// Send a message; dial first if needed.
    Send {
        /// The receiving node.
        to: Contact<P>,
        /// The message to send.
        message: Message<P, V::Wire>,
        /// The traffic class.
        class: Class,
    },
    /// A command has finished.
    Done {
        /// The command's ID.
        id: CommandId,
        /// The command's result.
        outcome: Outcome<P, V>,
        /// The lookup's statistics.
        report: Report,
    },
    /// A replica returned a newer value after `FindValue` had finished.
    Newer {
        /// The command's ID.
        id: CommandId,
        /// The newer value.
        value: V,
    },
    /// Contacts to remember for the next start, best first.
    Persist {
        /// Up to 64 contacts.
        contacts: Vec<Contact<P>>,
    },
}

/// The traffic class of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Maintenance of the table and replicas.
    Maintenance,
    /// Traffic caused by a command.
    Command,
}

/// How a command ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome<P, V> {
    /// The k closest live nodes, closest first.
    Nodes(Vec<Contact<P>>),
    /// Verified values: the newest per signer.
    Values(Vec<V>),
    /// None of the closest nodes has the value.
    NotFound,
    /// The store has finished.
    Stored {
        /// The number of nodes that hold the value.
        replicas: usize,
        /// The number of nodes asked to store it.
        asked: usize,
    },
    /// The join has finished, even if no seed answered.
    Joined {
        /// Contacts in the table.
        contacts: usize,
    },
    /// Too many lookups are running, or there is nothing to do.
    Refused,
}

/// Statistics for one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Hops from the local table to the result.
    pub hops: u8,
    /// Requests sent.
    pub requests: u32,
    /// Requests not answered in time.
    pub timeouts: u32,
    /// The command's duration.
    pub elapsed: Duration,
    /// A region query was needed.
    pub region: bool,
    /// The number of nodes that had returned a value when the lookup ended.
    pub holders: u32,
    /// The number of nodes that returned the newest value.
    pub agreed: u32,
    /// Each answered or failed request, if asked for by [`super::Config::trace`].
    pub steps: Vec<Step>,
}
