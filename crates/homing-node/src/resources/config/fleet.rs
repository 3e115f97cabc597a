//! Settings about fleets.

use homing_base::fleet::FleetId;

use super::error::ConfigError;
use super::layers::Layers;

impl Layers {
    /// Returns the fleets whose members may use this node's relay.
    pub(crate) fn relay_fleets(&self) -> Result<Vec<FleetId>, ConfigError> {
        self.list("relay.fleets", |text| {
            text.parse().map_err(|_| "expected the full ID from `homing fleet show`".to_owned())
        })
    }

    /// Returns whether this agent joins fleets as an ephemeral member.
    pub(crate) fn ephemeral(&self) -> bool {
        self.bool("ephemeral")
    }
}
