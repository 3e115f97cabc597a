//! The operations that [`super::Admin`] needs from a running agent.

use async_trait::async_trait;
use homing_api::agent::Info;
use homing_api::fleets::{ApplyUpdate, Fleet, FleetChange, FleetLedgers, FleetMembers, JoinFleet};
use homing_api::peers::AliasEntry;
use homing_api::{ApiError, Client};

/// A running agent, in this process or behind the local API.
#[async_trait]
pub trait Daemon: Sync {
    /// Describes the agent.
    async fn describe(&self) -> Result<Info, ApiError>;
    /// Exports the ledgers of its fleets.
    async fn ledgers(&self) -> Result<FleetLedgers, ApiError>;
    /// Lists the members of a fleet.
    async fn members(&self, fleet: &str) -> Result<FleetMembers, ApiError>;
    /// Publishes signed changes.
    async fn apply(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError>;
    /// Joins a fleet.
    async fn join(&self, request: &JoinFleet) -> Result<Fleet, ApiError>;
    /// Lists its local names for peers.
    async fn names(&self) -> Result<Vec<AliasEntry>, ApiError> {
        Ok(Vec::new())
    }
}

/// Implements [`Daemon`] for a type that has the methods of the local API.
macro_rules! implement_daemon {
    ($type:ty) => {
        #[async_trait]
        impl Daemon for $type {
            async fn describe(&self) -> Result<Info, ApiError> {
                self.info().await
            }

            async fn ledgers(&self) -> Result<FleetLedgers, ApiError> {
                self.export_fleets().await
            }

            async fn members(&self, fleet: &str) -> Result<FleetMembers, ApiError> {
                self.fleet_members(Some(fleet)).await
            }

            async fn apply(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
                self.apply_fleet_update(request).await
            }

            async fn join(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
                self.join_fleet(request).await
            }

            async fn names(&self) -> Result<Vec<homing_api::peers::AliasEntry>, ApiError> {
                Ok(self.aliases().await?.names)
            }
        }
    };
}
pub(crate) use implement_daemon;

implement_daemon!(Client);
