//! The node's methods that take or return a view; see [`homing_api::compat`].

#![allow(deprecated)]

use async_trait::async_trait;
use homing_api::agent::Info;
use homing_api::attestation::{AttestedResolution, ConditionalApproval};
use homing_api::audit::{AuditLog, AuditQuery};
use homing_api::compat::{document, view};
use homing_api::content::{
    AddContentRequest, AddedContent, FetchRequest, Fetched, FullFetchRequest, FullFetched,
};
use homing_api::directory::AgentDetails;
use homing_api::error::ApiError;
use homing_api::exact_json::WithExactJson;
use homing_api::exposures::{ExposeRequest, Exposed, FullExposeRequest, FullServices, Services};
use homing_api::find::{FindRequest, Found, FullFindRequest, FullFound};
use homing_api::fleet_admin::{CheckUpdate, FleetLosses, FullApplyUpdate, FullFleetMembers};
use homing_api::fleets::{ApplyUpdate, Fleet, FleetChange, FleetLedgers, FleetMembers, JoinFleet};
use homing_api::messages::{ExactInboxList, InboxList, SendRequest, Sent};
use homing_api::network::Netcheck;
use homing_api::peers::{Resolution, ResolveRequest, Status};
use homing_api::references::ReferenceHistory;
use homing_api::trust::{
    ApproveRequest, FullApproval, FullHandshake, FullPending, FullTrustChange, FullTrustList,
    HandshakeRequest, Pending, TrustChange, TrustList, TrustShow,
};
use homing_fleet::{Daemon, implement_daemon};
use homing_proxy::exposure::{HeldExposure, HoldOptions};

use crate::node::Node;

implement_daemon!(Node);

#[cfg_attr(clippy, deprecated = "this is for embedders; use the method that it calls")]
impl Node {
    /// Stores a copy of a file or folder and serves it to trusted peers.
    ///
    /// # Errors
    /// `usage` if it cannot be read; `limit_reached` or `disk_full` if it does not fit.
    pub async fn add_content(&self, request: AddContentRequest) -> Result<AddedContent, ApiError> {
        view(&self.store_content(document(&request)?).await?)
    }

    /// Returns one page of the audit log.
    ///
    /// # Errors
    /// `usage` for an invalid query, `not_found` if there is no log, or `audit_chain_broken`.
    pub async fn audit_log(&self, query: &AuditQuery) -> Result<AuditLog, ApiError> {
        view(&self.list_entries(&document(query)?).await?)
    }

    /// Returns the version history of a reference.
    ///
    /// # Errors
    /// `not_found`.
    pub async fn reference_history(&self, text: &str) -> Result<ReferenceHistory, ApiError> {
        view(&self.list_versions(text).await?)
    }

    /// Returns the peers of this agent, or one of them, or the members that have a tag.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        view(&self.peer_status(peer).await?)
    }

    /// Joins a fleet, and waits briefly for its latest policy and revocations. Given the
    /// ID of the invitation that the node joined with at its start, it only waits.
    ///
    /// # Errors
    /// `usage`, `invitation_invalid`, `not_a_member`, `name_taken`, or `timeout` if the agent that
    /// counts the invitation's uses does not answer.
    pub async fn join_fleet(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
        Ok(self.enter_fleet(&document(request)?).await?.fleet)
    }

    /// Resolves an agent's current, verified record.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`, `name_taken`, `timeout`.
    pub async fn resolve(&self, request: ResolveRequest) -> Result<Resolution, ApiError> {
        view(&self.resolve_agent(request).await?)
    }

    /// Works like [`Node::resolve`] and includes the record's evidence digest.
    ///
    /// # Errors
    /// The same as [`Node::resolve`].
    pub async fn resolve_with_evidence(
        &self,
        request: ResolveRequest,
    ) -> Result<AttestedResolution, ApiError> {
        view(&self.resolve_agent(request).await?)
    }

    /// Describes one known agent: its path from both ends, record, card and history.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn agent_details(&self, peer: &str) -> Result<AgentDetails, ApiError> {
        view(&self.show_agent(peer).await?)
    }

    /// Reports network conditions and, optionally, the path to one peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        view(&self.check_network(peer).await?)
    }

    /// Grants trust to a peer and requests it in return. The peer may be a ticket or a code.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`, `usage`.
    pub async fn handshake(&self, request: HandshakeRequest) -> Result<TrustChange, ApiError> {
        view(&self.request_trust(document(&request)?).await?)
    }

    /// Works like [`Node::handshake`], and can go beyond a fleet's policy.
    ///
    /// # Errors
    /// The same as [`Node::handshake`].
    pub async fn full_handshake(
        &self,
        request: FullHandshake,
    ) -> Result<FullTrustChange, ApiError> {
        view(&self.request_trust(document(&request)?).await?)
    }

    /// Approves a request.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request.
    pub async fn approve(&self, request: ApproveRequest) -> Result<TrustChange, ApiError> {
        view(&self.approve_trust(document(&request)?).await?)
    }

    /// Approves a request on the condition that the peer presents attestation evidence.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request, `usage` for an invalid requirement.
    pub async fn approve_if(&self, request: ConditionalApproval) -> Result<TrustChange, ApiError> {
        view(&self.approve_trust(document(&request)?).await?)
    }

    /// Works like [`Node::approve_if`], and can go beyond a fleet's policy.
    ///
    /// # Errors
    /// The same as [`Node::approve_if`]; also `ambiguous_name` for a member's name that another
    /// requester claims, and `usage` for widening a member's full grant without saying so.
    /// `stale_sequence` if the pending request is not the one that `terms` names.
    pub async fn full_approve(&self, request: FullApproval) -> Result<FullTrustChange, ApiError> {
        view(&self.approve_trust(document(&request)?).await?)
    }

    /// Rejects a request.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        view(&self.reject_trust(peer).await?)
    }

    /// Revokes trust and closes every stream with the peer before returning.
    ///
    /// # Errors
    /// `not_found`.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        view(&self.revoke_trust(peer).await?)
    }

    /// Cancels this agent's grant, request, rejection or revocation for a peer, which is left with
    /// what a fleet's policy allows.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn trust_reset(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        view(&self.reset_trust(peer).await?)
    }

    /// Lists requests awaiting a decision.
    ///
    /// # Errors
    /// Only when the node has stopped.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        view(&self.trust_requests().await?)
    }

    /// Works like [`Node::pending`], and adds each peer's standing in this agent's fleets.
    ///
    /// # Errors
    /// Only when the node has stopped.
    pub async fn full_pending(&self) -> Result<FullPending, ApiError> {
        view(&self.trust_requests().await?)
    }

    /// Lists the trust state of every peer.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        view(&self.list_trust().await?)
    }

    /// Works like [`Node::trust_list`], and adds each peer's standing in this agent's fleets.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn full_trust_list(&self) -> Result<FullTrustList, ApiError> {
        view(&self.list_trust().await?)
    }

    /// Returns the trust state of one peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        view(&self.show_trust(peer).await?)
    }

    /// Exposes a program, socket or directory until it is removed. The call is idempotent.
    ///
    /// # Errors
    /// `usage` for an invalid target, `already_exists` if the name is taken, `limit_reached`,
    /// `config_invalid` if `services.json` is damaged, or `disk_full`.
    pub async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        view(&self.expose_service(document(&request)?).await?)
    }

    /// Works like [`Node::expose`], and can let callers' MCP roots reach the server.
    ///
    /// # Errors
    /// Those of [`Node::expose`].
    pub async fn full_expose(&self, request: FullExposeRequest) -> Result<Exposed, ApiError> {
        view(&self.expose_service(document(&request)?).await?)
    }

    /// Exposes a service until the returned guard is dropped.
    ///
    /// # Errors
    /// Those of [`Node::expose`], and `already_exists` even for an identical service.
    pub async fn expose_held(
        &self,
        request: ExposeRequest,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        let (exposed, held) =
            self.hold_service(document(&request)?, HoldOptions::default()).await?;
        Ok((view(&exposed)?, held))
    }

    /// Lists the exposed services by name.
    ///
    /// # Errors
    /// `config_invalid` if `services.json` is damaged.
    pub fn services(&self) -> Result<Services, ApiError> {
        view(&self.shared.exposures.services()?)
    }

    /// Works like [`Node::services`], and says which services receive callers' MCP roots.
    ///
    /// # Errors
    /// Those of [`Node::services`].
    pub fn full_services(&self) -> Result<FullServices, ApiError> {
        view(&self.shared.exposures.services()?)
    }

    /// Works like [`Node::full_services`], and checks each header file and who can spend with it.
    ///
    /// # Errors
    /// Those of [`Node::services`].
    pub async fn inspect_services(&self) -> Result<FullServices, ApiError> {
        view(&self.list_services().await?)
    }

    /// Queues a message for a trusted peer, or for one member with a tag, and returns once it is on
    /// disk.
    ///
    /// # Errors
    /// `usage` for an oversized body or unreadable file, `peer_not_trusted`, `scope_denied`,
    /// `disk_full`, or `limit_reached` if the outbox is full. A tag fails if no member has it.
    pub async fn send_message(&self, request: SendRequest) -> Result<Sent, ApiError> {
        self.queue_message(document(&request)?).await
    }

    /// Works like [`Node::send_message`], and keeps the numbers in a JSON body exact.
    ///
    /// # Errors
    /// Those of [`Node::send_message`].
    pub async fn send_exact(&self, request: WithExactJson<SendRequest>) -> Result<Sent, ApiError> {
        self.queue_message(document(&request)?).await
    }

    /// Lists unread messages except events, oldest first, and starts downloading any offered files.
    ///
    /// # Errors
    /// If `from` is not a known peer.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        self.exact_inbox(from).await.map(Into::into)
    }

    /// Works like [`Node::inbox`], and keeps the numbers in JSON bodies exact.
    ///
    /// # Errors
    /// Those of [`Node::inbox`].
    pub async fn exact_inbox(&self, from: Option<&str>) -> Result<ExactInboxList, ApiError> {
        view(&self.list_inbox(from).await?)
    }

    /// Downloads and verifies content. Dropping the future keeps the partial download.
    ///
    /// # Errors
    /// `not_found` if no peer has it, `content_invalid` if only invalid data arrived,
    /// `limit_reached`, `disk_full`, `peer_offline`, or a peer's refusal.
    pub async fn fetch(&self, request: FetchRequest) -> Result<Fetched, ApiError> {
        view(&self.run_fetch(self.plan_fetch(document(&request)?).await?).await?)
    }

    /// Works like [`Self::fetch`], and can write a folder to a directory.
    ///
    /// # Errors
    /// Those of [`Self::fetch`]; `already_exists` if a file in the directory is in the way.
    pub async fn full_fetch(&self, request: FullFetchRequest) -> Result<FullFetched, ApiError> {
        view(&self.run_fetch(self.plan_fetch(document(&request)?).await?).await?)
    }

    /// Searches this agent's fleets and registries by keyword, tag, skill and protocol.
    ///
    /// # Errors
    /// `usage` if the query exceeds a limit; `internal` if the index fails.
    pub async fn find(&self, request: &FindRequest) -> Result<Found, ApiError> {
        view(&self.find_agents(None, &document(request)?).await?)
    }

    /// Searches among the present members of a fleet.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet; otherwise as [`Node::find`].
    pub async fn find_in_fleet(
        &self,
        fleet: &str,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        view(&self.find_agents(Some(fleet), &document(request)?).await?)
    }

    /// Works like [`Node::find`] or [`Node::find_in_fleet`], and knows services.
    ///
    /// # Errors
    /// As [`Node::find_in_fleet`].
    pub async fn full_find(
        &self,
        fleet: Option<&str>,
        request: &FullFindRequest,
    ) -> Result<FullFound, ApiError> {
        view(&self.find_agents(fleet, &document(request)?).await?)
    }

    /// Lists the members that this agent and its neighbours know.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        view(&self.list_members(fleet).await?)
    }

    /// Works like [`Node::fleet_members`], and adds their confirmations.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet.
    pub async fn full_fleet_members(
        &self,
        fleet: Option<&str>,
    ) -> Result<FullFleetMembers, ApiError> {
        view(&self.list_members(fleet).await?)
    }

    /// Publishes signed changes, and waits briefly for another node to confirm them.
    ///
    /// # Errors
    /// `usage` or `signature_invalid` for a damaged update, `limit_reached` if the ledger has no
    /// room for it, or `would_undo` if [`Node::check_fleet_update`] finds anything.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.apply_update(&document(request)?).await
    }

    /// Works like [`Node::apply_fleet_update`], but can be forced to undo something.
    ///
    /// # Errors
    /// As [`Node::apply_fleet_update`].
    pub async fn full_apply_fleet_update(
        &self,
        request: &FullApplyUpdate,
    ) -> Result<FleetChange, ApiError> {
        self.apply_update(&document(request)?).await
    }
}
