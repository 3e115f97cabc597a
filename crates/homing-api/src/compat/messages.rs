//! The released views of `documents/messages.rs`.

use homing_base::{MessageId, Topic};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

use crate::exact_json::{ExactJson, Members};
use crate::messages::{BodyKind, ReceivedFile};
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/messages`; exactly one of `text`, `json` and `file` must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SendRequest {
    /// The recipient's name, address or node ID, or `tag:TAG` for one member with that tag.
    pub peer: String,
    /// A text body, at most 32 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A JSON value, at most 32 KiB as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<Value>,
    /// The absolute path of a file, which must stay in place until the recipient has fetched it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// How long delivery is attempted, at most 30 days; defaults to 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
}

/// A received message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InboxMessage {
    /// The schema tag, `homing.message/v1`.
    pub schema: Schema<InboxMessage>,
    /// The ID chosen by the sender.
    pub id: MessageId,
    /// The authenticated sender.
    pub from: PeerSummary,
    /// The type of a message body.
    pub kind: BodyKind,
    /// The topic, if the message is an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    pub json: Option<Value>,
    /// The attachment of a file message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<ReceivedFile>,
}

/// The response to `GET /v1/inbox`: unacknowledged messages, oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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

/// An [`InboxList`] whose JSON bodies keep their numbers exact.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExactInboxList {
    /// The schema tag, `homing.inbox/v1`.
    pub schema: Schema<InboxList>,
    /// The messages.
    pub messages: Vec<WithExactJson<InboxMessage>>,
    /// The number of offered files not yet received.
    #[serde(default)]
    pub fetching: u64,
}

impl From<ExactInboxList> for InboxList {
    fn from(ExactInboxList { schema, messages, fetching }: ExactInboxList) -> Self {
        let rounded = |WithExactJson { rest, json }: WithExactJson<_>| InboxMessage {
            json: json.map(|json| json.to_value()),
            ..rest
        };
        Self { schema, messages: messages.into_iter().map(rounded).collect(), fetching }
    }
}

/// An object whose `json` member is kept exact, such as a request to send or a received message.
#[derive(Clone, Debug, Serialize)]
pub struct WithExactJson<T> {
    /// The other members. Its own `json` field is unset.
    #[serde(flatten)]
    pub rest: T,
    /// The `json` member, which may be `null`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<ExactJson>,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithExactJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Members(members) = Members::deserialize(deserializer)?;
        let split = || {
            let (mut rest, mut json) = (serde_json::Map::new(), None);
            for (name, text) in members {
                if name == "json" {
                    json = Some(ExactJson::new(text)?);
                } else {
                    rest.insert(name, serde_json::from_str(text.get())?);
                }
            }
            serde_json::from_value(rest.into()).map(|rest| Self { rest, json })
        };
        split().map_err(de::Error::custom)
    }
}

described! {
    InboxMessage => "homing.message/v1",
    InboxList => "homing.inbox/v1",
}
