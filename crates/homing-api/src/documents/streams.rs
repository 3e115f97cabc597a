//! A stream's arrival and outcome.

use homing_types::Service;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::fleets::Membership;
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::streams::StreamState;

/// A stream that a peer has opened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct IncomingStream {
    /// The schema tag, `homing.incoming_stream/v1`.
    pub schema: Schema<IncomingStream>,
    /// The stream's ID.
    pub id: u64,
    /// The service it was opened for.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The authenticated peer that opened the stream.
    pub peer: PeerSummary,
    /// The caller's memberships in the fleets that this agent is also in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fleets: Vec<Membership>,
}

/// The state of a stream, and how it ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StreamOutcome {
    /// The schema tag, `homing.stream/v1`.
    pub schema: Schema<StreamOutcome>,
    /// The stream's ID.
    pub id: u64,
    /// The identity of the peer.
    pub peer: PeerSummary,
    /// The service that the stream was opened for.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The state of a stream.
    pub state: StreamState,
    /// Why it broke.
    pub error: Option<ApiError>,
    /// Bytes received from the peer.
    pub received_bytes: u64,
    /// Bytes sent to the peer.
    pub sent_bytes: u64,
    /// Whether the stream is open to an instance that drains or was replaced. New work should go on
    /// a new stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub peer_is_leaving: bool,
    /// Whether the stream broke because the peer's program exited. Absent unless it is broken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_exited: Option<bool>,
    /// Whether the peer has exposed the service as sticky, so that a lost session must be reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
}

described! {
    IncomingStream => "homing.incoming_stream/v1",
    StreamOutcome => "homing.stream/v1",
}
