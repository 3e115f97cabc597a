//! Types for application streams.
//!
//! ```text
//! connect   POST /v1/connect?peer=P&service=S&timeout_ms=T with Connection: Upgrade
//!           101 with homing-stream-id, homing-peer, homing-protocol; then raw bytes with half-close
//! listen    POST /v1/listen {"service":S}; the service exists while the SSE response is open
//!           event: ready (ListenReady), then event: stream (IncomingStream)
//! accept    POST /v1/streams/{id} with Connection: Upgrade, within 10 s
//! outcome   GET /v1/streams/{id} distinguishes a clean end from a failure, which a socket cannot
//! abort     POST /v1/streams/{id}/abort signals a failure to the peer
//! ```
//! With `Upgrade: homing-socket` the daemon uses the caller's socket ([`crate::handover`]). The
//! last 8,192 outcomes are remembered, and IDs are not reused after a restart.

use homing_types::Service;
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// The protocol of a service, which its host announces when it accepts a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Raw bytes, or an unspecified protocol.
    #[default]
    Bytes,
    /// HTTP/1.1, with the connecting side as the client.
    Http,
    /// Sessions that outlive their streams (`spec/11-sessions.md`).
    Sessions,
    /// Datagrams in a stream (`spec/11-sessions.md`).
    Datagrams,
}

impl Protocol {
    /// The value of [`crate::HEADER_PROTOCOL`].
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Bytes => "bytes",
            Protocol::Http => "http",
            Protocol::Sessions => "sessions",
            Protocol::Datagrams => "datagrams",
        }
    }

    /// Parses a protocol name; an unknown name means raw bytes.
    #[must_use]
    pub fn named(text: &str) -> Self {
        let known = [Protocol::Http, Protocol::Sessions, Protocol::Datagrams];
        known.into_iter().find(|p| p.as_str() == text).unwrap_or_default()
    }

    fn is_bytes(&self) -> bool {
        *self == Protocol::Bytes
    }
}

/// What else a host says about a service when it accepts a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handling {
    /// Whether each caller should stay with one member of a tag.
    pub is_sticky: bool,
    /// The requests that the host takes for HTTP.
    pub reads: Reads,
    /// The seconds for which each end awaits a silent peer, if the service sets that.
    pub peer_timeout_s: Option<u32>,
}

/// The requests that a host takes for HTTP. Everything else reaches its program as exact bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// None, as with `--tcp`.
    #[default]
    Nothing,
    /// Those of MCP clients, as for a command.
    Mcp,
    /// All of them.
    Http,
}

/// The request body of `POST /v1/listen`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListenRequest {
    /// The service name or port that peers connect to.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The protocol to announce to connecting peers; defaults to raw bytes.
    #[serde(default, skip_serializing_if = "Protocol::is_bytes")]
    pub protocol: Protocol,
}

/// The first event of a listener, sent once peers can connect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListenReady {
    /// The schema tag, `homing.listen_ready/v1`.
    pub schema: Schema<ListenReady>,
    /// The service.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
}

/// The state of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StreamState {
    /// Bytes may still flow.
    Open,
    /// Both directions ended cleanly.
    Closed,
    /// The stream failed for the reason in `error`.
    Broken,
}

described! {
    ListenReady => "homing.listen_ready/v1",
}
