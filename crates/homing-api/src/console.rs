//! Types for signing in to the web console.

use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/console`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct OpenConsole {
    /// The name, address or node ID of the peer to show; `null` means this agent.
    pub peer: Option<String>,
    /// Whether to forbid changes in this session.
    pub read_only: bool,
}

/// A link that signs one browser in to the console.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConsoleLink {
    /// The schema tag, `homing.console/v1`.
    pub schema: Schema<ConsoleLink>,
    /// The loopback URL, which works once.
    pub url: String,
    /// When the link expires if it is not used.
    pub expires: Stamp,
    /// The agent that the console shows.
    pub agent: PeerSummary,
    /// Whether changes are forbidden.
    pub read_only: bool,
}

described!(ConsoleLink => "homing.console/v1");
