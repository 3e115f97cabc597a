//! The fleet calls that take or return the types without the fields of [`crate::fleet_admin`].

use super::Client;
use crate::error::ApiError;
use crate::fleets::{ApplyUpdate, FleetChange, FleetDetails, FleetMembers, InviteRequest, Invited};
use crate::operations as op;

impl Client {
    /// Lists the known members of a fleet.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        self.full_fleet_members(fleet).await.map(Into::into)
    }

    /// Lists a fleet's keys, invitations and removals.
    pub async fn fleet_details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        self.full_fleet_details(fleet).await.map(Into::into)
    }

    /// Creates an invitation token.
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        self.submit(op::FLEET_INVITE, request).await
    }

    /// Publishes fleet changes that were signed elsewhere, unless they undo something.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.submit(op::FLEET_APPLY, request).await
    }
}
