//! The client's methods that take or return a view.

use std::time::Duration;

use super::content::{
    AddContentRequest, AddedContent, FetchRequest, Fetching, FullFetchRequest, FullFetched,
};
use super::exposures::{ExposeRequest, Exposed, FullExposeRequest, FullServices, Services};
use super::find::{FindRequest, Found, FullFindRequest, FullFound};
use super::fleets::{
    ApplyUpdate, FleetDetails, FleetMembers, FullApplyUpdate, FullFleetDetails, FullFleetMembers,
    FullInviteRequest, FullInvited, InviteRequest, Invited, JoinFleet, RevokeInvitation,
};
use super::history::{AuditLog, AuditQuery, ReferenceHistory};
use super::messages::{ExactInboxList, InboxList, SendRequest, WithExactJson};
use super::peers::{
    AttestedResolution, FullAgentDetails, FullNetcheck, FullResolution, FullStatus, Netcheck,
    NetworkReport, Resolution, Status,
};
use super::policy::{
    ExplainedVerdict, FleetPolicy, FullFleetPolicy, FullTestPolicy, PolicyVerdict, TestPolicy,
};
use super::streams::{FullStreamOutcome, StreamOutcome, StreamReport};
use super::trust::{
    ApproveRequest, ConditionalApproval, FullApproval, FullHandshake, FullPending, FullTrustChange,
    FullTrustList, FullTrustShow, HandshakeRequest, Pending, TrustChange, TrustList, TrustShow,
};
use super::{document, view};
use crate::audit::AuditProof;
use crate::client::{Client, EventStream};
use crate::content::FetchProgress;
use crate::error::ApiError;
use crate::fleets::{CreateFleet, Fleet, FleetChange};
use crate::messages::Sent;

impl Client {
    /// Creates a fleet with this agent as its first member.
    pub async fn create_fleet(&self, request: &CreateFleet) -> Result<Fleet, ApiError> {
        Ok(self.create_and_join(request).await?.fleet)
    }

    /// Joins a fleet with an invitation token.
    pub async fn join_fleet(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
        Ok(self.enter_fleet(&document(request)?).await?.fleet)
    }

    /// Keeps a copy of a file or folder and serves it to trusted peers.
    pub async fn add_content(&self, path: String) -> Result<AddedContent, ApiError> {
        view(&self.store_content(&document(&AddContentRequest { path })?).await?)
    }

    /// Lists entries of the audit log.
    pub async fn audit_log(&self, query: &AuditQuery) -> Result<AuditLog, ApiError> {
        view(&self.list_entries(&document(query)?).await?)
    }

    /// Creates a proof of one audit entry.
    pub async fn audit_proof(&self, index: u64) -> Result<AuditProof, ApiError> {
        self.prove_entry(index, None).await
    }

    /// Lists the past values of a reference.
    pub async fn reference_history(&self, name: &str) -> Result<ReferenceHistory, ApiError> {
        view(&self.list_versions(name).await?)
    }

    /// Lists this agent's peers.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        view(&self.peer_status(peer).await?)
    }

    /// Lists this agent's peers with their presence.
    pub async fn full_status(&self, peer: Option<&str>) -> Result<FullStatus, ApiError> {
        view(&self.peer_status(peer).await?)
    }

    /// Describes an agent's path from both ends, record, card and history.
    pub async fn agent(&self, peer: &str) -> Result<FullAgentDetails, ApiError> {
        view(&self.show_agent(peer).await?)
    }

    /// Checks NAT behaviour and connectivity.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        view(&self.check_network(peer).await?)
    }

    /// Works like [`Self::netcheck`], and adds the peer's presence.
    pub async fn full_netcheck(&self, peer: Option<&str>) -> Result<FullNetcheck, ApiError> {
        view(&self.check_network(peer).await?)
    }

    /// Works like [`Self::full_netcheck`], and adds faults and lanes.
    pub async fn network_report(&self, peer: Option<&str>) -> Result<NetworkReport, ApiError> {
        view(&self.check_network(peer).await?)
    }

    /// Looks up an agent's current verified record.
    pub async fn resolve(&self, what: &str, timeout: Duration) -> Result<Resolution, ApiError> {
        view(&self.resolve_agent(what, timeout).await?)
    }

    /// Works like [`Self::resolve`], and adds the record's evidence digest.
    pub async fn resolve_with_evidence(
        &self,
        what: &str,
        timeout: Duration,
    ) -> Result<AttestedResolution, ApiError> {
        view(&self.resolve_agent(what, timeout).await?)
    }

    /// Works like [`Self::resolve_with_evidence`], and adds the certificate of a working key.
    pub async fn full_resolve(
        &self,
        what: &str,
        timeout: Duration,
    ) -> Result<FullResolution, ApiError> {
        view(&self.resolve_agent(what, timeout).await?)
    }

    /// Searches for agents in this agent's fleets and registries.
    pub async fn find(&self, request: &FindRequest) -> Result<Found, ApiError> {
        view(&self.find_agents(None, &document(request)?).await?)
    }

    /// Searches among the members of a fleet.
    pub async fn find_in_fleet(
        &self,
        fleet: &str,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        view(&self.find_agents(Some(fleet), &document(request)?).await?)
    }

    /// Works like [`Self::find`] or [`Self::find_in_fleet`], and knows services.
    pub async fn full_find(
        &self,
        fleet: Option<&str>,
        request: &FullFindRequest,
    ) -> Result<FullFound, ApiError> {
        view(&self.find_agents(fleet, &document(request)?).await?)
    }

    /// Requests mutual trust with a peer.
    pub async fn handshake(&self, request: &HandshakeRequest) -> Result<TrustChange, ApiError> {
        view(&self.request_trust(&document(request)?).await?)
    }

    /// Works like [`Self::handshake`], and can set limits or go beyond a fleet's policy.
    pub async fn full_handshake(
        &self,
        request: &FullHandshake,
    ) -> Result<FullTrustChange, ApiError> {
        view(&self.request_trust(&document(request)?).await?)
    }

    /// Lists the trust requests that await a decision.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        view(&self.trust_requests().await?)
    }

    /// Works like [`Self::pending`], and adds each peer's standing in the fleets.
    pub async fn full_pending(&self) -> Result<FullPending, ApiError> {
        view(&self.trust_requests().await?)
    }

    /// Approves a trust request.
    pub async fn approve(&self, request: &ApproveRequest) -> Result<TrustChange, ApiError> {
        view(&self.approve_trust(&document(request)?).await?)
    }

    /// Approves a peer on the condition that it presents evidence.
    pub async fn approve_if(&self, request: &ConditionalApproval) -> Result<TrustChange, ApiError> {
        view(&self.approve_trust(&document(request)?).await?)
    }

    /// Works like [`Self::approve_if`], and can set limits or go beyond a fleet's policy.
    pub async fn full_approve(&self, request: &FullApproval) -> Result<FullTrustChange, ApiError> {
        view(&self.approve_trust(&document(request)?).await?)
    }

    /// Rejects a trust request.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        view(&self.reject_trust(peer).await?)
    }

    /// Works like [`Self::reject`], and adds the peer's standing in the fleets.
    pub async fn full_reject(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        view(&self.reject_trust(peer).await?)
    }

    /// Revokes a peer's trust and closes its streams.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        view(&self.revoke_trust(peer).await?)
    }

    /// Works like [`Self::revoke`], and adds the peer's standing in the fleets.
    pub async fn full_revoke(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        view(&self.revoke_trust(peer).await?)
    }

    /// Cancels a grant, rejection or revocation, so that the fleet's policy decides.
    pub async fn trust_reset(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        view(&self.reset_trust(peer).await?)
    }

    /// Lists the trust state of all peers.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        view(&self.list_trust().await?)
    }

    /// Works like [`Self::trust_list`], and adds each peer's standing in the fleets.
    pub async fn full_trust_list(&self) -> Result<FullTrustList, ApiError> {
        view(&self.list_trust().await?)
    }

    /// Returns the trust state of one peer.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        view(&self.show_trust(peer).await?)
    }

    /// Works like [`Self::trust_show`], and adds the peer's standing in the fleets.
    pub async fn full_trust_show(&self, peer: &str) -> Result<FullTrustShow, ApiError> {
        view(&self.show_trust(peer).await?)
    }

    /// Exposes a local service to trusted peers.
    pub async fn expose(&self, request: &ExposeRequest) -> Result<Exposed, ApiError> {
        view(&self.expose_service(&document(request)?).await?)
    }

    /// Works like [`Self::expose`], with more options.
    pub async fn full_expose(&self, request: &FullExposeRequest) -> Result<Exposed, ApiError> {
        view(&self.expose_service(&document(request)?).await?)
    }

    /// Lists the exposed services.
    pub async fn services(&self) -> Result<Services, ApiError> {
        view(&self.list_services().await?)
    }

    /// Works like [`Self::services`], and lists their other options.
    pub async fn full_services(&self) -> Result<FullServices, ApiError> {
        view(&self.list_services().await?)
    }

    /// Returns a stream's state, and whether its peer is about to stop.
    pub async fn full_stream_outcome(&self, id: u64) -> Result<FullStreamOutcome, ApiError> {
        view(&self.show_stream(id).await?)
    }

    /// Works like [`Self::full_stream_outcome`], and says whether the peer's program exited.
    pub async fn stream_report(&self, id: u64) -> Result<StreamReport, ApiError> {
        view(&self.show_stream(id).await?)
    }

    /// Sends a message to a trusted peer. It is kept until it is delivered.
    pub async fn send_message(&self, request: &SendRequest) -> Result<Sent, ApiError> {
        self.queue_message(&document(request)?).await
    }

    /// Sends a message whose JSON body keeps its numbers exact.
    pub async fn send_exact(&self, request: &WithExactJson<SendRequest>) -> Result<Sent, ApiError> {
        self.queue_message(&document(request)?).await
    }

    /// Lists unacknowledged messages without rounding the numbers in their JSON bodies.
    pub async fn exact_inbox(&self, from: Option<&str>) -> Result<ExactInboxList, ApiError> {
        view(&self.list_inbox(from).await?)
    }

    /// Fetches a file or folder to the end. Dropping the future cancels the fetch.
    pub async fn full_fetch(
        &self,
        request: &FullFetchRequest,
        on_progress: impl FnMut(FetchProgress),
    ) -> Result<FullFetched, ApiError> {
        view(&self.download_content(&document(request)?, on_progress).await?)
    }

    /// Lists the known members of a fleet.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        view(&self.list_members(fleet).await?)
    }

    /// Works like [`Self::fleet_members`], and adds their confirmations.
    pub async fn full_fleet_members(
        &self,
        fleet: Option<&str>,
    ) -> Result<FullFleetMembers, ApiError> {
        view(&self.list_members(fleet).await?)
    }

    /// Lists a fleet's keys, invitations and removals.
    pub async fn fleet_details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        view(&self.show_fleet(fleet).await?)
    }

    /// Works like [`Self::fleet_details`], and adds the counts of members and the ledger's size.
    pub async fn full_fleet_details(
        &self,
        fleet: Option<&str>,
    ) -> Result<FullFleetDetails, ApiError> {
        view(&self.show_fleet(fleet).await?)
    }

    /// Creates an invitation token.
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        view(&self.create_invitation(&document(request)?).await?)
    }

    /// Works like [`Self::invite`], with a choice of the join window.
    pub async fn full_invite(&self, request: &FullInviteRequest) -> Result<FullInvited, ApiError> {
        view(&self.create_invitation(&document(request)?).await?)
    }

    /// Publishes fleet changes that were signed elsewhere, unless they undo something.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.apply_update(&document(request)?).await
    }

    /// Works like [`Self::apply_fleet_update`], but can be forced to undo something.
    pub async fn full_apply_fleet_update(
        &self,
        request: &FullApplyUpdate,
    ) -> Result<FleetChange, ApiError> {
        self.apply_update(&document(request)?).await
    }

    /// Revokes an invitation and removes everyone who used it.
    pub async fn revoke_invitation(
        &self,
        request: &RevokeInvitation,
    ) -> Result<FleetChange, ApiError> {
        self.revoke_key(&document(request)?).await
    }

    /// Returns a fleet's access policy.
    pub async fn fleet_policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        view(&self.show_policy(fleet).await?)
    }

    /// Works like [`Self::fleet_policy`], and adds the limits of each rule.
    pub async fn full_fleet_policy(
        &self,
        fleet: Option<&str>,
    ) -> Result<FullFleetPolicy, ApiError> {
        view(&self.show_policy(fleet).await?)
    }

    /// Explains whether one member may use a service of another.
    pub async fn test_fleet_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        view(&self.test_access(&document(request)?).await?)
    }

    /// Works like [`Self::test_fleet_policy`], and says what decided.
    pub async fn explain_fleet_policy(
        &self,
        request: &TestPolicy,
    ) -> Result<ExplainedVerdict, ApiError> {
        view(&self.test_access(&document(request)?).await?)
    }

    /// Works like [`Self::explain_fleet_policy`], and can test one tool, method or path.
    pub async fn explain_fleet_request(
        &self,
        request: &FullTestPolicy,
    ) -> Result<ExplainedVerdict, ApiError> {
        view(&self.test_access(&document(request)?).await?)
    }

    /// Lists unacknowledged messages.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        self.exact_inbox(from).await.map(Into::into)
    }

    /// Starts fetching content from peers; [`Fetching::recv`] reports later errors.
    pub async fn fetch_content(&self, request: &FetchRequest) -> Result<Fetching, ApiError> {
        self.submit(crate::operations::CONTENT_FETCH, request).await.map(Fetching)
    }

    /// Exposes a service while the response stays open. The first event confirms it.
    pub async fn expose_held(&self, request: &ExposeRequest) -> Result<EventStream, ApiError> {
        self.hold_service(&document(request)?).await
    }

    /// Works like [`Self::expose_held`], with more options.
    pub async fn full_expose_held(
        &self,
        request: &FullExposeRequest,
    ) -> Result<EventStream, ApiError> {
        self.hold_service(&document(request)?).await
    }

    /// Returns the state of a stream, and how it ended.
    ///
    /// # Errors
    /// `not_found` if the daemon does not remember the stream.
    pub async fn stream_outcome(&self, id: u64) -> Result<StreamOutcome, ApiError> {
        Ok(self.full_stream_outcome(id).await?.outcome)
    }
}
