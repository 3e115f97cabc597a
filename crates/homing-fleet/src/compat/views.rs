//! The methods of [`Admin`] that take or return a view; see [`homing_api::compat`].

#![allow(deprecated)]

use homing_api::compat::{document, view};
use homing_api::error::ApiError;
use homing_api::fleet_admin::{FullFleetDetails, FullFleetMembers, FullInviteRequest, FullInvited};
use homing_api::fleets::{
    ExplainedVerdict, FleetChange, FleetDetails, FleetPolicy, FullFleetPolicy, FullTestPolicy,
    InviteRequest, Invited, PolicyVerdict, RevokeInvitation, TestPolicy,
};
use homing_base::NodeId;
use homing_system::boxed;

use crate::admin::Admin;
use crate::removals::Plan;

#[cfg_attr(clippy, deprecated = "this is for embedders; use the method that it calls")]
impl Admin<'_> {
    /// Lists a fleet's keys, invitations and removals.
    #[boxed]
    pub async fn details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        view(&self.show_fleet(fleet).await?)
    }

    /// Works like [`Admin::details`], and adds the members of each invitation and the ledger's size.
    #[boxed]
    pub async fn full_details(&self, fleet: Option<&str>) -> Result<FullFleetDetails, ApiError> {
        view(&self.show_fleet(fleet).await?)
    }

    /// Revokes an invitation or a delegate key, with every membership that depends on it.
    /// The members that a trusted relay has confirmed stay.
    #[boxed]
    pub async fn revoke(&self, request: &RevokeInvitation) -> Result<FleetChange, ApiError> {
        self.revoke_key(&document(request)?).await
    }

    /// Works out what [`Admin::revoke`] does.
    #[boxed]
    pub async fn plan_revocation(&self, request: &RevokeInvitation) -> Result<Plan, ApiError> {
        self.plan_key_revocation(&document(request)?).await
    }

    /// Works out the revocation of a delegate whose members stay. Its tokens admit nobody else.
    #[boxed]
    pub async fn plan_handover(&self, request: &RevokeInvitation) -> Result<Plan, ApiError> {
        self.plan_key_handover(&document(request)?).await
    }

    /// Signs an invitation and returns its token, which is not stored anywhere.
    #[boxed]
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        view(&self.create_invitation(&document(request)?).await?)
    }

    /// Works like [`Admin::invite`], with a choice of the join window.
    #[boxed]
    pub async fn full_invite(&self, request: &FullInviteRequest) -> Result<FullInvited, ApiError> {
        view(&self.create_invitation(&document(request)?).await?)
    }

    /// Returns the current policy. Its text keeps the comments if it was written here.
    #[boxed]
    pub async fn policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        view(&self.show_policy(fleet).await?)
    }

    /// Works like [`Admin::policy`], and adds the limits of each rule.
    #[boxed]
    pub async fn full_policy(&self, fleet: Option<&str>) -> Result<FullFleetPolicy, ApiError> {
        view(&self.show_policy(fleet).await?)
    }

    /// Lists the policies that lost a conflict with the current one, oldest first.
    #[boxed]
    pub async fn overridden_policies(
        &self,
        fleet: Option<&str>,
    ) -> Result<Vec<FleetPolicy>, ApiError> {
        view(&self.list_overridden(fleet).await?)
    }

    /// Explains the policy's verdict, assuming that any required attestation succeeds.
    #[boxed]
    pub async fn test_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        view(&self.test_access(&document(request)?, None).await?)
    }

    /// Works like [`Admin::test_policy`], and says what decided. `exposed` names one agent and the
    /// ports that it exposes as the service; those of any other target are unknown.
    #[boxed]
    pub async fn explain_policy(
        &self,
        request: &TestPolicy,
        exposed: Option<(NodeId, &[u16])>,
    ) -> Result<ExplainedVerdict, ApiError> {
        view(&self.test_access(&document(request)?, exposed).await?)
    }

    /// Works like [`Admin::explain_policy`], and can test one tool, method or path.
    #[boxed]
    pub async fn explain_request(
        &self,
        request: &FullTestPolicy,
        exposed: Option<(NodeId, &[u16])>,
    ) -> Result<ExplainedVerdict, ApiError> {
        view(&self.test_access(&document(request)?, exposed).await?)
    }
}

#[cfg_attr(clippy, deprecated = "this is for embedders; use the method that it calls")]
impl<'a> Admin<'a> {
    /// Lists the members according to the daemon, or else the relays.
    #[boxed]
    pub async fn list_members(&self, fleet: Option<&str>) -> Result<FullFleetMembers, ApiError> {
        view(&self.member_list(fleet).await?)
    }
}
