//! The twin of the inbox that keeps numbers exact.

use serde::{Deserialize, Serialize};

use crate::exact_json::WithExactJson;
use crate::messages::{InboxList, InboxMessage};
use crate::schema::Schema;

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
