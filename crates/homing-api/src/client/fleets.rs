//! Client methods for fleets; see [`super`] for their errors.

use super::{Client, with_query};
use crate::agent::Done;
use crate::error::ApiError;
use crate::find::{FindRequest, Found};
use crate::fleets::{
    ApplyUpdate, CreateFleet, Fleet, FleetChange, FleetDetails, FleetLedgers, FleetList,
    FleetMembers, FleetPolicy, InviteRequest, Invited, JoinFleet, LeaveFleet, PolicyVerdict,
    RemoveMember, RevokeInvitation, SetPolicy, TestPolicy,
};
use crate::operations as op;

impl Client {
    /// Lists this agent's fleets.
    pub async fn fleets(&self) -> Result<FleetList, ApiError> {
        self.fetch(op::FLEETS).await
    }

    /// Creates a fleet with this agent as its first member.
    pub async fn create_fleet(&self, request: &CreateFleet) -> Result<Fleet, ApiError> {
        self.post(op::FLEET_CREATE, request).await
    }

    /// Joins a fleet with an invitation token.
    pub async fn join_fleet(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
        self.post(op::FLEET_JOIN, request).await
    }

    /// Leaves a fleet.
    pub async fn leave_fleet(&self, request: &LeaveFleet) -> Result<Done, ApiError> {
        self.post(op::FLEET_LEAVE, request).await
    }

    /// Lists the known members of a fleet.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        self.fetch(&with_query(op::FLEET_MEMBERS, &[("fleet", fleet)])).await
    }

    /// Lists a fleet's keys, invitations and removals.
    pub async fn fleet_details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        self.fetch(&with_query(op::FLEET_DETAILS, &[("fleet", fleet)])).await
    }

    /// Creates an invitation token.
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        self.post(op::FLEET_INVITE, request).await
    }

    /// Removes a member and closes its streams.
    pub async fn remove_member(&self, request: &RemoveMember) -> Result<FleetChange, ApiError> {
        self.post(op::FLEET_REMOVE, request).await
    }

    /// Revokes an invitation and removes everyone who used it.
    pub async fn revoke_invitation(
        &self,
        request: &RevokeInvitation,
    ) -> Result<FleetChange, ApiError> {
        self.post(op::FLEET_REVOKE, request).await
    }

    /// Exports everything that this agent's fleets have signed.
    pub async fn export_fleets(&self) -> Result<FleetLedgers, ApiError> {
        self.fetch(op::FLEET_EXPORT).await
    }

    /// Publishes fleet changes that were signed elsewhere.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.post(op::FLEET_APPLY, request).await
    }

    /// Returns a fleet's access policy.
    pub async fn fleet_policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        self.fetch(&with_query(op::FLEET_POLICY, &[("fleet", fleet)])).await
    }

    /// Signs and publishes a fleet's access policy.
    pub async fn set_fleet_policy(&self, request: &SetPolicy) -> Result<FleetChange, ApiError> {
        self.post(op::FLEET_POLICY_SET, request).await
    }

    /// Explains whether one member may use a service of another.
    pub async fn test_fleet_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        self.post(op::FLEET_POLICY_TEST, request).await
    }

    /// Searches among the members of a fleet.
    pub async fn find_in_fleet(
        &self,
        fleet: &str,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        self.post(&with_query(op::FIND, &[("fleet", Some(fleet))]), request).await
    }
}
