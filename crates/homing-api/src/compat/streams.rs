//! The twins of a stream's arrival and outcome.

use serde::{Deserialize, Serialize};

use crate::fleets::Membership;
use crate::schema::described;
use crate::streams::{IncomingStream, StreamOutcome};

/// The response to `GET /v1/streams/{id}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StreamOutcome"))]
pub struct FullStreamOutcome {
    /// The stream's state.
    #[serde(flatten)]
    pub outcome: StreamOutcome,
    /// Whether the stream is open to an instance that drains or was replaced. New work should go on
    /// a new stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub peer_is_leaving: bool,
}

/// The `stream` event of `POST /v1/listen`: an incoming stream and its caller's memberships.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "IncomingStream"))]
pub struct StreamArrival {
    /// The stream.
    #[serde(flatten)]
    pub stream: IncomingStream,
    /// The caller's memberships in the fleets that this agent is also in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fleets: Vec<Membership>,
}

impl std::ops::Deref for StreamArrival {
    type Target = IncomingStream;

    fn deref(&self) -> &IncomingStream {
        &self.stream
    }
}

described! {
    FullStreamOutcome => "homing.stream/v1",
    StreamArrival => "homing.incoming_stream/v1",
}
