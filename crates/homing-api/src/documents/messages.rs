//! Messages that are sent and received.

use homing_types::{MessageId, Topic};
use serde::{Deserialize, Serialize};

use crate::exact_json::ExactJson;
use crate::messages::{BodyKind, ReceivedFile};
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/messages`; exactly one of `text`, `json` and `file` must be set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SendRequest {
    /// The recipient's name, address or node ID, or `tag:TAG` for one member with that tag.
    pub peer: String,
    /// A text body, at most 32 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A JSON value, at most 32 KiB as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::exact_json::member")]
    #[cfg_attr(test, schemars(with = "Option<serde_json::Value>"))]
    pub json: Option<ExactJson>,
    /// The absolute path of a file, which must stay in place until the recipient has fetched it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// How long delivery is attempted, at most 30 days; defaults to 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
}

/// A received message.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InboxMessage {
    /// The schema tag, `homing.message/v1`.
    pub schema: Schema<InboxMessage>,
    /// The ID chosen by the sender.
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: MessageId,
    /// The authenticated sender.
    pub from: PeerSummary,
    /// The type of a message body.
    pub kind: BodyKind,
    /// The topic, if the message is an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub topic: Option<Topic>,
    /// When the message was created, by the sender's clock.
    pub created: Stamp,
    /// When the message arrived, by the local clock.
    pub received: Stamp,
    /// The body of a text or event, or of a JSON message that failed to parse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The body of a JSON message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::exact_json::member")]
    #[cfg_attr(test, schemars(with = "Option<serde_json::Value>"))]
    pub json: Option<ExactJson>,
    /// The attachment of a file message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<ReceivedFile>,
    /// For a `gap`, the number of the sender's events that this subscriber will not get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<u64>,
}

/// The response to `GET /v1/inbox`: unacknowledged messages, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InboxList {
    /// The schema tag, `homing.inbox/v1`.
    pub schema: Schema<InboxList>,
    /// The messages.
    pub messages: Vec<InboxMessage>,
    /// The number of offered files not yet received. Reading the inbox starts their download,
    /// regardless of size.
    #[serde(default)]
    pub fetching: u64,
}

described! {
    InboxMessage => "homing.message/v1",
    InboxList => "homing.inbox/v1",
}
