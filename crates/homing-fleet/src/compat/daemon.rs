//! The operations that [`crate::Admin`] needs from a running agent.
//!
//! An embedder implements the methods that have views. `Admin` calls those that have documents,
//! whose defaults convert.

#![allow(deprecated)]

use async_trait::async_trait;
use homing_api::agent::Info;
use homing_api::call_map::{CallMap, CallMapQuery};
use homing_api::compat::document;
use homing_api::fleet_admin::{CheckUpdate, FleetLosses, FullApplyUpdate, FullFleetMembers};
use homing_api::fleet_services::FleetServices;
use homing_api::fleet_upkeep::FleetMemberships;
use homing_api::fleets::{ApplyUpdate, Fleet, FleetChange, FleetLedgers, FleetMembers, JoinFleet};
use homing_api::peers::AliasEntry;
use homing_api::trust::exceptions::Exception;
use homing_api::{ApiError, Client, Code, documents};
use homing_base::Name;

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
    /// Joins a fleet for good.
    #[doc(hidden)]
    async fn join_with(&self, token: String) -> Result<Fleet, ApiError> {
        self.join(&JoinFleet { token, ephemeral: false }).await
    }
    /// Lists where a token of a fleet without a relay leads, besides this agent's ticket.
    #[doc(hidden)]
    async fn token_hosts(&self, _fleet: &Name) -> Result<Vec<String>, ApiError> {
        Ok(Vec::new())
    }
    /// Lists its local names for peers.
    async fn names(&self) -> Result<Vec<AliasEntry>, ApiError> {
        Ok(Vec::new())
    }
    /// Lists the members of a fleet with their confirmations.
    async fn roster(&self, fleet: &str) -> Result<FullFleetMembers, ApiError> {
        self.members(fleet).await.map(Into::into)
    }
    /// Lists the signed memberships of a fleet.
    async fn memberships(&self, _fleet: &str) -> Result<FleetMemberships, ApiError> {
        Ok(FleetMemberships::default())
    }
    /// Lists its grants, given and held, to which a fleet's policy does not apply.
    #[doc(hidden)]
    async fn exceptions(&self, _fleet: &Name) -> Result<Vec<Exception>, ApiError> {
        Ok(Vec::new())
    }
    /// Lists the services of a fleet's members, if it can.
    #[doc(hidden)]
    async fn offers(&self, _fleet: &str) -> Option<FleetServices> {
        None
    }
    /// Gathers who has called whom, if it can.
    #[doc(hidden)]
    async fn recent_calls(&self, _query: &CallMapQuery) -> Option<CallMap> {
        None
    }
    /// Lists what publishing signed changes would undo.
    async fn check(&self, _request: &CheckUpdate) -> Result<FleetLosses, ApiError> {
        Ok(FleetLosses::default())
    }
    /// Publishes signed changes even if they undo something.
    async fn force(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.apply(request).await
    }
    /// Lists the members of a fleet.
    #[doc(hidden)]
    async fn member_list(&self, fleet: &str) -> Result<documents::FleetMembers, ApiError> {
        document(&self.roster(fleet).await?)
    }
    /// Publishes signed changes. Unless they are `forced`, they must not undo anything.
    #[doc(hidden)]
    async fn publish_update(&self, update: String, forced: bool) -> Result<FleetChange, ApiError> {
        let request = ApplyUpdate { update };
        // A daemon that never refuses does not know `force` either.
        match self.apply(&request).await {
            Err(error) if forced && error.code == Code::WouldUndo => self.force(&request).await,
            applied => applied,
        }
    }
}

/// Implements [`Daemon`] for a type that has the methods of the local API.
#[macro_export]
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

            async fn token_hosts(
                &self,
                fleet: &homing_base::Name,
            ) -> Result<Vec<String>, ApiError> {
                Ok($crate::token_hosts(fleet, self.peer_status(None).await?))
            }

            async fn names(&self) -> Result<Vec<homing_api::peers::AliasEntry>, ApiError> {
                Ok(self.aliases().await?.names)
            }

            async fn roster(&self, fleet: &str) -> Result<FullFleetMembers, ApiError> {
                self.full_fleet_members(Some(fleet)).await
            }

            async fn member_list(
                &self,
                fleet: &str,
            ) -> Result<homing_api::documents::FleetMembers, ApiError> {
                self.list_members(Some(fleet)).await
            }

            async fn memberships(
                &self,
                fleet: &str,
            ) -> Result<homing_api::fleet_upkeep::FleetMemberships, ApiError> {
                self.fleet_memberships(Some(fleet)).await
            }

            async fn exceptions(
                &self,
                fleet: &homing_base::Name,
            ) -> Result<Vec<homing_api::trust::exceptions::Exception>, ApiError> {
                let me = self.info().await?.node_id;
                let trust = self.list_trust().await?;
                Ok(homing_api::trust::exceptions::list(&trust, me, Some(fleet)))
            }

            async fn offers(
                &self,
                fleet: &str,
            ) -> Option<homing_api::fleet_services::FleetServices> {
                self.fleet_services(Some(fleet)).await.ok()
            }

            async fn recent_calls(
                &self,
                query: &homing_api::call_map::CallMapQuery,
            ) -> Option<homing_api::call_map::CallMap> {
                self.call_map(query).await.ok()
            }

            async fn check(&self, request: &CheckUpdate) -> Result<FleetLosses, ApiError> {
                self.check_fleet_update(request).await
            }

            async fn force(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
                let request = FullApplyUpdate { update: request.update.clone(), force: true };
                self.full_apply_fleet_update(&request).await
            }
        }
    };
}

implement_daemon!(Client);
