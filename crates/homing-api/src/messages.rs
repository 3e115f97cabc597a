//! Types for messages and topics.
//!
//! ```text
//! POST /v1/messages        SendRequest → Sent   durable once the response is sent
//! GET  /v1/outbox/{id}     OutboxMessage        poll for the delivery state
//! GET  /v1/inbox           InboxList            messages stay until POST /v1/inbox/ack
//! GET  /v1/inbox/events    SSE: `ready`, then a `message` event per InboxMessage
//! GET  /v1/topics/events   the same for one topic, subscribed while the response is open
//! ```
//! Delivery is at least once: a message is returned again until its reader acknowledges it.
//! The API keeps the numbers in a JSON body as they were written; see [`crate::exact_json`].

use homing_types::backoff::Backoff;
use homing_types::{MessageId, NodeId, Topic};
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The pauses of a client that waits for a delivery. A nearby peer confirms within milliseconds.
pub const DELIVERY_POLL: Backoff = Backoff::from_millis(1, 100);

/// Confirms that a message is stored durably in the outbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Sent {
    /// The schema tag, `homing.sent/v1`.
    pub schema: Schema<Sent>,
    /// The message's ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: MessageId,
    /// The message's recipient. For a tag, another member gets it if this one is away or draining.
    pub to: PeerSummary,
}

/// The type of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BodyKind {
    /// UTF-8 text.
    Text,
    /// A JSON value.
    Json,
    /// A file.
    File,
    /// An event published to a topic.
    Event,
    /// Stands for events of a topic that were lost; `missed` says how many.
    Gap,
}

impl BodyKind {
    /// Returns the name used in JSON and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::File => "file",
            Self::Event => "event",
            Self::Gap => "gap",
        }
    }
}

/// The delivery state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// The message cannot be sent yet, for the reason in `why`.
    Waiting,
    /// The message was sent but is not yet acknowledged.
    Sending,
    /// The recipient refused the message for the reason in `why`; it will be retried.
    Refused,
    /// The recipient is fetching the file.
    Fetching,
    /// The recipient has stored the message.
    Delivered,
    /// Delivery failed permanently for the reason in `why`.
    Failed,
}

impl DeliveryState {
    /// Returns the name used in JSON and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Sending => "sending",
            Self::Refused => "refused",
            Self::Fetching => "fetching",
            Self::Delivered => "delivered",
            Self::Failed => "failed",
        }
    }

    /// Returns whether the state can no longer change.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Self::Delivered | Self::Failed)
    }
}

/// An outgoing message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutboxMessage {
    /// The schema tag, `homing.outbox_message/v1`.
    pub schema: Schema<OutboxMessage>,
    /// The message's ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: MessageId,
    /// The message's recipient.
    pub to: PeerSummary,
    /// The delivery state of a message.
    pub state: DeliveryState,
    /// What holds the message: `offline`, `draining`, `inbox_full`, `disk_full`, `not_trusted`,
    /// `trust_expired`, `revoked`, `not_a_member`, `scope_denied`, `policy_denied`,
    /// `attestation_pending`, `attestation_rejected`, `key_unchecked`, `retired`, `superseded` or
    /// `not_subscribed`. Or why it failed: `too_large`, `file_changed`, `file_corrupt`, `gave_up`,
    /// `expired` or `cancelled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The type of the body; unknown once the message has left the outbox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BodyKind>,
    /// The topic, if the message is an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub topic: Option<Topic>,
    /// When the message was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Stamp>,
    /// When delivery attempts stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Stamp>,
    /// The size of the body or file.
    pub size_bytes: u64,
    /// Bytes of the file that the receiver has fetched in this run.
    pub fetched_bytes: u64,
}

/// The response to `GET /v1/outbox`: undelivered messages, oldest first for each peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutboxList {
    /// The schema tag, `homing.outbox/v1`.
    pub schema: Schema<OutboxList>,
    /// The messages.
    pub messages: Vec<OutboxMessage>,
    /// The messages that expired or were given up. Each stays until it is cancelled.
    #[serde(default)]
    pub failed: Vec<OutboxMessage>,
}

/// A file that was fetched.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReceivedFile {
    /// The file name given by the sender; it must not be used as a path.
    pub name: String,
    /// The size of the file.
    pub size_bytes: u64,
    /// SHA-256 of its content, verified; 64 hexadecimal digits.
    pub sha256: String,
    /// The local path of the file.
    pub path: String,
}

/// The first event of a message stream; no later message is missed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FollowReady {
    /// The schema tag, `homing.follow_ready/v1`.
    pub schema: Schema<FollowReady>,
}

/// Identifies a message in the inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageRef {
    /// The authenticated sender.
    #[cfg_attr(test, schemars(with = "String"))]
    pub from: NodeId,
    /// The message's ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: MessageId,
}

/// The request body of `POST /v1/inbox/ack`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AckRequest {
    /// The messages to acknowledge, at most 1,024.
    pub messages: Vec<MessageRef>,
}

/// The request body of `POST /v1/topics/publish`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishRequest {
    /// The topic's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub topic: Topic,
    /// The event's text, at most 32 KiB.
    pub text: String,
}

/// Confirms that an event was queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Published {
    /// The schema tag, `homing.published/v1`.
    pub schema: Schema<Published>,
    /// The number of subscribers that it was queued for.
    pub peers: u64,
}

/// The request body of `POST /v1/topics/keep`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeepRequest {
    /// The topic's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub topic: Topic,
    /// Whether events published while the subscriber is offline are delivered later.
    pub keep: bool,
    /// The peer whose subscription to this agent's events ends, in place of this agent's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscriber: Option<String>,
}

/// A subscription to a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TopicSubscription {
    /// The topic's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub topic: Topic,
    /// Whether events published while the subscriber is offline are delivered later.
    pub keep: bool,
    /// The subscriber; absent for this agent's own subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerSummary>,
}

/// The response to `GET /v1/topics`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TopicList {
    /// The schema tag, `homing.topics/v1`.
    pub schema: Schema<TopicList>,
    /// This agent's subscriptions.
    pub subscriptions: Vec<TopicSubscription>,
    /// Peers' subscriptions to this agent's topics.
    pub subscribers: Vec<TopicSubscription>,
}

described! {
    Sent => "homing.sent/v1",
    OutboxMessage => "homing.outbox_message/v1",
    OutboxList => "homing.outbox/v1",
    FollowReady => "homing.follow_ready/v1",
    Published => "homing.published/v1",
    TopicList => "homing.topics/v1",
}
