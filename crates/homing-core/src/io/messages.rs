//! Messages between agents as plain data; the protocol is in [`crate::messages`].

use std::time::Duration;

use homing_types::fleet::{FleetId, MemberName, TagRef};
use homing_types::{MessageId, NodeId, Topic, Wall, cbor};
use minicbor::{Decode, Encode};

/// The type of the message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum MessageKind {
    /// UTF-8 text.
    #[n(1)]
    Text,
    /// JSON, as text.
    #[n(2)]
    Json,
    /// A [`FileOffer`]: the file is fetched by the receiver.
    #[n(3)]
    File,
    /// An event of a topic: text or JSON.
    #[n(4)]
    Event,
    /// Stands for events of a topic that were lost. Its body is their number, in decimal.
    #[n(5)]
    Gap,
}

/// The body of a [`MessageKind::File`] message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct FileOffer {
    /// The sender's name for the file; never treated as a path.
    #[n(1)]
    pub name: String,
    /// The size in bytes.
    #[n(2)]
    pub size: u64,
    /// SHA-256 of the content.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub sha256: [u8; 32],
}

/// Where the sender keeps a file that it has offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSource {
    /// Absolute path.
    pub path: String,
    /// The modification time when the file was hashed, in nanoseconds since 1970.
    pub modified_ns: i64,
}

/// A message to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The type of the message body.
    pub kind: MessageKind,
    /// At most [`crate::messages::limits::BODY_BYTES_MAX`].
    pub body: Vec<u8>,
    /// The local file, for [`MessageKind::File`].
    pub source: Option<FileSource>,
    /// The time after which delivery is abandoned; at most
    /// [`crate::messages::limits::LIFETIME_MAX`].
    pub lifetime: Duration,
    /// The tag for which the recipient was chosen, if another replica may take its place.
    pub tag: Option<TagRef>,
}

/// A random number that identifies one inbox. It survives a restart, but not the loss of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct InboxId(#[n(0)] pub u64);

/// How far an outgoing message is tied to its recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// It is undelivered, and can go to this recipient only.
    Fixed,
    /// It cannot have arrived, so another member that fits may get it instead.
    Movable(Addressee),
    /// It was delivered to this inbox, and is kept as a copy until a program has taken it.
    Delivered(InboxId),
    /// Delivery was given up. The sender keeps the message without its text, so that it stays visible.
    Failed {
        /// `expired`, or [`Verdict::label`].
        why: String,
        /// The size that its body or its file had.
        bytes: u64,
    },
}

/// What a message was sent to, if that can mean another member later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// Any member with this tag in this fleet, which version 0.4.0 has not saved.
    Tag(TagRef, Option<FleetId>),
    /// The member that had this name, or a replacement. Version 0.4.0 has saved only the name.
    Name(MemberName, Option<super::Meaning>),
}

/// A message for a tag whose member is away or draining, and which cannot have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// The message ID.
    pub id: MessageId,
    /// The member that it is waiting for.
    pub to: NodeId,
    /// The tag that it was sent to.
    pub tag: TagRef,
    /// The fleet that the tag belongs to, if that was saved.
    pub fleet: Option<FleetId>,
}

/// A message as it is sent on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Envelope {
    /// A random ID chosen by the sender.
    #[n(1)]
    pub id: MessageId,
    /// The creation time on the sender's clock.
    #[n(2)]
    pub created: Wall,
    /// The type of the message body.
    #[n(3)]
    pub kind: MessageKind,
    /// The topic, for events.
    #[n(4)]
    pub topic: Option<Topic>,
    /// At most [`crate::messages::limits::BODY_BYTES_MAX`].
    #[cbor(n(5), with = "minicbor::bytes")]
    pub body: Vec<u8>,
}

/// A message in the outbox, or the copy of a delivered one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The position in the outbox.
    pub number: u64,
    /// The recipient.
    pub to: NodeId,
    /// The message content.
    pub parcel: Envelope,
    /// The local time at which delivery is abandoned.
    pub expires: Wall,
    /// The local file, for [`MessageKind::File`].
    pub source: Option<FileSource>,
    /// How far it is tied to its recipient.
    pub placement: Placement,
}

/// A message that arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    /// The position in the inbox.
    pub number: u64,
    /// The authenticated sender.
    pub from: NodeId,
    /// The message content.
    pub parcel: Envelope,
    /// The local time of arrival.
    pub received: Wall,
    /// The path of the file once it is fetched and verified.
    pub file: Option<String>,
}

impl Incoming {
    /// Returns whether the message can be read, which for a file means that it has been fetched.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.parcel.kind != MessageKind::File || self.file.is_some()
    }
}

/// The receiver's response to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Verdict {
    /// The message is stored; a file still has to be fetched.
    #[n(1)]
    Accepted,
    /// The file was fetched and verified.
    #[n(2)]
    Fetched,
    /// The inbox is full; the sender retries.
    #[n(3)]
    Full,
    /// Trust is not mutual; the sender retries.
    #[n(4)]
    NotTrusted,
    /// The grant does not cover messages; the sender retries.
    #[n(5)]
    ScopeDenied,
    /// The file exceeds the receiver's size limit.
    #[n(6)]
    TooLarge,
    /// The file changed after it was offered.
    #[n(7)]
    Changed,
    /// The fetched bytes do not match the offered hash.
    #[n(8)]
    Corrupt,
    /// The file could not be fetched in time.
    #[n(9)]
    GaveUp,
}

impl Verdict {
    /// Returns whether the sender should keep the message and retry.
    #[must_use]
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::Full | Self::NotTrusted | Self::ScopeDenied)
    }

    /// Returns whether the receiver accepted the message.
    #[must_use]
    pub fn is_success(self) -> bool {
        matches!(self, Self::Accepted | Self::Fetched)
    }

    /// Returns the machine-readable name.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Fetched => "fetched",
            Self::Full => "inbox_full",
            Self::NotTrusted => "not_trusted",
            Self::ScopeDenied => "scope_denied",
            Self::TooLarge => "too_large",
            Self::Changed => "file_changed",
            Self::Corrupt => "file_corrupt",
            Self::GaveUp => "gave_up",
        }
    }
}

/// An acknowledged message, remembered to detect duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredReceipt {
    /// The eviction order; the lowest goes first.
    pub number: u64,
    /// The sender.
    pub from: NodeId,
    /// Its ID.
    pub id: MessageId,
    /// The response that was sent.
    pub verdict: Verdict,
}

/// A subscription to a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct Subscription {
    /// The topic name.
    #[n(1)]
    pub topic: Topic,
    /// Whether events published while the subscriber is offline are queued.
    #[n(2)]
    pub keep: bool,
}

/// A durable change to the message store.
#[derive(Clone, Debug, PartialEq)]
pub enum MessageWrite {
    /// Adds or replaces a message in the outbox, or a copy.
    Outgoing(Outgoing),
    /// Removes a message from the outbox, or a copy.
    ForgetOutgoing(u64),
    /// Names the inbox.
    InboxId(InboxId),
    /// Adds or replaces a message in the inbox.
    Incoming(Incoming),
    /// Removes a message from the inbox.
    ForgetIncoming(u64),
    /// Adds or replaces an acknowledgement.
    Seen(StoredReceipt),
    /// Removes an acknowledgement.
    ForgetSeen(NodeId, MessageId),
    /// Adds or replaces a durable subscription, either this agent's or a peer's. A peer's names the
    /// inbox that it was made for.
    Subscriber(NodeId, Topic, Option<InboxId>),
    /// Removes a durable subscription.
    ForgetSubscriber(NodeId, Topic),
}

/// The state loaded at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredMessages {
    /// The outbox and the copies.
    pub outgoing: Vec<Outgoing>,
    /// The ID of the inbox, once a peer has been told it.
    pub inbox_id: Option<InboxId>,
    /// The inbox.
    pub incoming: Vec<Incoming>,
    /// The acknowledged messages.
    pub seen: Vec<StoredReceipt>,
    /// Durable subscriptions of this agent and its peers, as in [`MessageWrite::Subscriber`].
    pub subscribers: Vec<(NodeId, Topic, Option<InboxId>)>,
}

/// What has become of an event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// The number of subscribers for which it is queued.
    pub queued: usize,
    /// The subscribers for which there was no room.
    pub missed_by: Vec<NodeId>,
}

#[cfg(test)]
impl StoredMessages {
    /// Performs a write, as a store would.
    pub(crate) fn apply(&mut self, write: MessageWrite) {
        match write {
            MessageWrite::Outgoing(message) => {
                self.outgoing.retain(|m| m.number != message.number);
                self.outgoing.push(message);
            }
            MessageWrite::ForgetOutgoing(number) => self.outgoing.retain(|m| m.number != number),
            MessageWrite::InboxId(id) => self.inbox_id = Some(id),
            MessageWrite::Incoming(message) => {
                self.incoming.retain(|m| m.number != message.number);
                self.incoming.push(message);
            }
            MessageWrite::ForgetIncoming(number) => self.incoming.retain(|m| m.number != number),
            MessageWrite::Seen(seen) => {
                self.seen.retain(|s| (s.id, s.from) != (seen.id, seen.from));
                self.seen.push(seen);
            }
            MessageWrite::ForgetSeen(from, id) => {
                self.seen.retain(|s| (s.id, s.from) != (id, from))
            }
            MessageWrite::Subscriber(peer, topic, inbox) => {
                self.apply(MessageWrite::ForgetSubscriber(peer, topic.clone()));
                self.subscribers.push((peer, topic, inbox));
            }
            MessageWrite::ForgetSubscriber(peer, topic) => {
                self.subscribers.retain(|s| s.0 != peer || s.1 != topic);
            }
        }
    }
}

/// Message commands other than [`super::Command::Send`].
#[derive(Clone, Debug)]
pub enum MessageCommand {
    /// Cancels a message; a copy already in flight may still arrive.
    Cancel(MessageId),
    /// Gives a [`Stranded`] message to another member, unless it has been transmitted meanwhile.
    Redirect {
        /// The message ID.
        id: MessageId,
        /// The new recipient.
        to: NodeId,
    },
    /// Removes messages that were read from the inbox.
    Consume(Vec<(NodeId, MessageId)>),
    /// Reports the result of fetching a file.
    Fetched {
        /// The sender.
        from: NodeId,
        /// The message ID.
        id: MessageId,
        /// The file's path, or the reason for failure. `Full` (waiting for disk space) and
        /// `Accepted` (download resumed) only update the sender; the offer stays open.
        outcome: Result<String, Verdict>,
    },
    /// Replaces the list of topics with live subscribers.
    Listen(Vec<Topic>),
    /// Replaces the list of publishers that a live subscriber has asked for by name.
    ListenTo(Vec<NodeId>),
    /// Adds or removes a durable subscription.
    Keep(Topic, bool),
    /// Ends a peer's subscription to a topic of this agent, until the peer is next connected.
    DropSubscriber(NodeId, Topic),
    /// Sends an event to all subscribers.
    Publish {
        /// The topic name.
        topic: Topic,
        /// Text or JSON.
        body: Vec<u8>,
    },
}

/// A change in a message's state.
#[derive(Clone, Debug, PartialEq)]
pub enum MessageEvent {
    /// A message is ready to read; events without a durable subscription are not stored.
    Arrived(Box<Incoming>),
    /// A file is ready to be fetched.
    Offered {
        /// The sender.
        from: NodeId,
        /// The message ID.
        id: MessageId,
    },
    /// The receiver acknowledged the message.
    Delivered {
        /// The recipient.
        to: NodeId,
        /// The message ID.
        id: MessageId,
        /// What the call log says about it.
        summary: MessageSummary,
    },
    /// The sender may not send messages here. It may try again.
    Refused {
        /// The sender.
        from: NodeId,
        /// What the call log says about it.
        summary: MessageSummary,
        /// The reason.
        verdict: Verdict,
    },
    /// Delivery was abandoned.
    Failed {
        /// The recipient.
        to: NodeId,
        /// The message ID.
        id: MessageId,
        /// `expired`, `cancelled`, or [`Verdict::label`].
        why: &'static str,
        /// What the call log says about it.
        summary: MessageSummary,
    },
}

/// The facts about a message that reveal nothing of its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageSummary {
    /// When the sender queued it.
    pub created: Wall,
    /// The size of its body, or of the file that it offers.
    pub bytes: u64,
    /// Whether it is an event of a topic.
    pub is_event: bool,
}

impl Envelope {
    /// Returns what the call log says about it.
    #[must_use]
    pub fn summary(&self) -> MessageSummary {
        let offer = match self.kind {
            MessageKind::File => cbor::decode::<FileOffer>(&self.body, self.body.len()).ok(),
            _ => None,
        };
        let bytes = offer.map_or(self.body.len() as u64, |offer| offer.size);
        MessageSummary { created: self.created, bytes, is_event: self.topic.is_some() }
    }

    /// Returns how many events it stands for, if it is a [`MessageKind::Gap`].
    #[must_use]
    pub fn missed(&self) -> Option<u64> {
        if self.kind != MessageKind::Gap {
            return None;
        }
        str::from_utf8(&self.body).ok()?.parse().ok()
    }
}

/// The delivery state of a message in the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutgoingState {
    /// The peer is offline or not trusted.
    Waiting,
    /// The message is in flight or about to be sent.
    Sending,
    /// The receiver refused it for now.
    Refused(Verdict),
    /// The receiver is draining, so the message waits for its successor.
    Draining,
    /// The receiver is fetching the file.
    Fetching,
    /// The receiver accepted the offer but has no disk space for the file.
    NoSpace,
    /// It is an event for a subscriber that has lost its store, and has not subscribed again.
    NotSubscribed,
}

/// What the sender knows to be in the way of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A newer instance of this identity has taken over.
    Superseded,
    /// The receiver's address is retired.
    Retired,
    /// Trust has expired.
    TrustExpired,
    /// This agent has revoked or rejected trust.
    Revoked,
    /// One of the two has lost its membership.
    NotAMember,
    /// Trust is not mutual for another reason.
    NotTrusted,
    /// The fleet's policy denies messages.
    PolicyDenied,
    /// The receiver's grant does not cover messages.
    ScopeDenied,
    /// There is no link to the receiver.
    Offline,
    /// No relay has said yet whether the receiver's key is still in force.
    KeyUnchecked,
    /// The receiver's evidence has not arrived, or has expired.
    EvidencePending,
    /// The receiver's evidence does not meet the requirements.
    EvidenceRejected,
}

impl Obstacle {
    /// Returns the machine-readable name.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Superseded => "superseded",
            Self::Retired => "retired",
            Self::TrustExpired => "trust_expired",
            Self::Revoked => "revoked",
            Self::NotAMember => "not_a_member",
            Self::NotTrusted => "not_trusted",
            Self::PolicyDenied => "policy_denied",
            Self::ScopeDenied => "scope_denied",
            Self::Offline => "offline",
            Self::KeyUnchecked => "key_unchecked",
            Self::EvidencePending => "attestation_pending",
            Self::EvidenceRejected => "attestation_rejected",
        }
    }
}

/// Counters and sizes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessagesView {
    /// Messages in the outbox.
    pub outbox: usize,
    /// Their total size in bytes.
    pub outbox_bytes: usize,
    /// Messages in the inbox.
    pub inbox: usize,
    /// Their total size in bytes.
    pub inbox_bytes: usize,
    /// Delivered since the start.
    pub delivered: u64,
    /// Received since the start.
    pub received: u64,
    /// Duplicates received.
    pub duplicates: u64,
    /// Messages refused because of a limit.
    pub refused: u64,
}
