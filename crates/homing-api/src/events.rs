//! The Server-Sent Events of `GET /v1/events`: each `data:` line holds one [`Event`], and `event:`
//! repeats its kind.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// A change that a user or operator would notice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Event {
    /// The schema tag, `homing.event/v1`.
    pub schema: Schema<Event>,
    /// When the event occurred.
    pub at: Stamp,
    /// Stable name, e.g. `peer_connected`, `peer_disconnected`, `peer_moved`, `path_changed`,
    /// `trust_changed`, `published`, `superseded`, `lagged`.
    pub kind: String,
    /// The peer concerned, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerSummary>,
    /// A one-line, human-readable description.
    pub message: String,
    /// Fields specific to this kind of event.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub detail: Map<String, Value>,
}

described!(Event => "homing.event/v1");
