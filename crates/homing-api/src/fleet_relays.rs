//! A fleet's signed list of relays.

use std::ops::Not;

use homing_types::{Name, RelayRef};
use serde::{Deserialize, Serialize};

use crate::plan::Apply;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/fleets/relays`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddFleetRelay {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The relay's URL and pin. It replaces a listed relay with the same host and port.
    #[cfg_attr(test, schemars(with = "String"))]
    pub relay: RelayRef,
    /// Whether to add the relay without checking that it answers.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub no_check: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/fleets/relays/remove`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveFleetRelay {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The relay's URL, or its host and port.
    pub relay: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The response to `GET /v1/fleets/relays`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetRelays {
    /// The schema tag, `homing.fleet_relays/v1`.
    pub schema: Schema<FleetRelays>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// Whether the fleet has a signed list. Without one, these are this agent's own relays.
    pub signed: bool,
    /// The relays, oldest first.
    pub relays: Vec<FleetRelay>,
}

/// A relay of a fleet, from this agent's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetRelay {
    /// The relay's URL and certificate pin.
    #[cfg_attr(test, schemars(with = "String"))]
    pub relay: RelayRef,
    /// Short form for tables: host and port.
    pub label: String,
    /// `connected`, `connecting`, `down`, `unused` if this agent prefers others, or `unknown`.
    pub state: String,
    /// The measured round-trip time.
    pub latency_ms: Option<f64>,
    /// Why it is down.
    pub error: Option<String>,
}

described! {
    FleetRelays => "homing.fleet_relays/v1",
}
