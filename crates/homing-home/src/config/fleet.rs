//! Settings about fleets.

use std::time::Duration;

use homing_base::fleet::FleetId;
use homing_base::time::parse_duration;

use super::error::ConfigError;
use super::layers::Layers;

impl Layers {
    /// Returns the fleets whose members may use this node's relay.
    #[doc(hidden)]
    pub fn relay_fleets(&self) -> Result<Vec<FleetId>, ConfigError> {
        self.list("relay.fleets", |text| {
            text.parse().map_err(|_| "expected the full ID from `homing fleet show`".to_owned())
        })
    }

    /// Returns how long a start waits for a signer to accept its OIDC token.
    #[doc(hidden)]
    pub fn join_wait(&self) -> Result<Duration, ConfigError> {
        self.one("join.wait", |text: &str| parse_duration(text).map_err(|error| error.to_string()))
    }

    /// Returns whether this agent joins fleets as an ephemeral member.
    #[doc(hidden)]
    pub fn ephemeral(&self) -> bool {
        self.bool("ephemeral")
    }
}
