//! The operations that [`crate::Admin`] needs from a running agent.

use async_trait::async_trait;
use homing_api::documents::{
    Aliases, ApplyUpdate, CallMap, CallMapQuery, CheckUpdate, FleetChange, FleetLedgers, FleetList,
    FleetLosses, FleetMembers, FleetMemberships, FleetServices, Info, JoinFleet, JoinedFleet,
    Status, TrustList,
};
use homing_api::trust::exceptions::{self, Exception};
use homing_api::{ApiError, Client};
use homing_types::Name;

/// A running agent, in this process or behind the local API.
#[async_trait]
pub trait Daemon: Sync {
    /// Describes the agent.
    async fn info(&self) -> Result<Info, ApiError>;
    /// Lists its peers.
    async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError>;
    /// Lists its local names for peers.
    async fn aliases(&self) -> Result<Aliases, ApiError>;
    /// Lists the trust state of its peers.
    async fn trust_list(&self) -> Result<TrustList, ApiError>;
    /// Gathers who has called whom.
    async fn call_map(&self, query: &CallMapQuery) -> Result<CallMap, ApiError>;
    /// Lists its fleets.
    async fn fleets(&self) -> Result<FleetList, ApiError>;
    /// Joins a fleet.
    async fn join_fleet(&self, request: &JoinFleet) -> Result<JoinedFleet, ApiError>;
    /// Exports the ledgers of its fleets.
    async fn export_fleets(&self) -> Result<FleetLedgers, ApiError>;
    /// Lists the members of a fleet.
    async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError>;
    /// Lists the signed memberships of a fleet.
    async fn fleet_memberships(&self, fleet: Option<&str>) -> Result<FleetMemberships, ApiError>;
    /// Lists the services of a fleet's members.
    async fn fleet_services(&self, fleet: Option<&str>) -> Result<FleetServices, ApiError>;
    /// Lists what publishing signed changes would undo.
    async fn check_fleet_update(&self, request: &CheckUpdate) -> Result<FleetLosses, ApiError>;
    /// Publishes signed changes.
    async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError>;

    /// Lists its grants, given and held, to which a fleet's policy does not apply.
    async fn exceptions(&self, fleet: &Name) -> Result<Vec<Exception>, ApiError> {
        let me = self.info().await?.node_id;
        Ok(exceptions::list(&self.trust_list().await?, me, Some(fleet)))
    }
}

/// Implements [`Daemon`] for a type that has the methods of the local API.
#[macro_export]
macro_rules! implement_daemon {
    ($type:ty) => {
        const _: () = {
            use homing_api::ApiError;
            use homing_api::documents::*;

            #[async_trait::async_trait]
            impl $crate::Daemon for $type {
                async fn info(&self) -> Result<Info, ApiError> {
                    Self::info(self).await
                }

                async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
                    Self::status(self, peer).await
                }

                async fn aliases(&self) -> Result<Aliases, ApiError> {
                    Self::aliases(self).await
                }

                async fn trust_list(&self) -> Result<TrustList, ApiError> {
                    Self::trust_list(self).await
                }

                async fn call_map(&self, query: &CallMapQuery) -> Result<CallMap, ApiError> {
                    Self::call_map(self, query).await
                }

                async fn join_fleet(&self, request: &JoinFleet) -> Result<JoinedFleet, ApiError> {
                    Self::join_fleet(self, request).await
                }

                async fn fleets(&self) -> Result<FleetList, ApiError> {
                    Self::fleets(self, &homing_api::documents::FleetQuery::default()).await
                }

                async fn export_fleets(&self) -> Result<FleetLedgers, ApiError> {
                    Self::export_fleets(self).await
                }

                async fn fleet_members(
                    &self,
                    fleet: Option<&str>,
                ) -> Result<FleetMembers, ApiError> {
                    Self::fleet_members(self, fleet).await
                }

                async fn fleet_memberships(
                    &self,
                    fleet: Option<&str>,
                ) -> Result<FleetMemberships, ApiError> {
                    Self::fleet_memberships(self, fleet).await
                }

                async fn fleet_services(
                    &self,
                    fleet: Option<&str>,
                ) -> Result<FleetServices, ApiError> {
                    Self::fleet_services(self, fleet).await
                }

                async fn check_fleet_update(
                    &self,
                    request: &CheckUpdate,
                ) -> Result<FleetLosses, ApiError> {
                    Self::check_fleet_update(self, request).await
                }

                async fn apply_fleet_update(
                    &self,
                    request: &ApplyUpdate,
                ) -> Result<FleetChange, ApiError> {
                    Self::apply_fleet_update(self, request).await
                }
            }
        };
    };
}

implement_daemon!(Client);
