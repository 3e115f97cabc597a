//! Gives each stream its caller's permit, and keeps that current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use homing_api::calls::Direction;
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code};
use homing_core::Agent;
use homing_os::{boxed, task};
use homing_transport::reset::ResetCause;
use homing_types::permit::{Backend, Clause};
use homing_types::{NodeId, Now, Service};
use iroh::endpoint::Connection;
use tracing::Span;

use super::entry::Entry;
use super::{Stream, Streams};
use crate::calls::{CallSource, DatedParty, Party};

impl Stream {
    /// Returns the origin of this stream's records.
    pub fn calls(&self) -> Arc<CallSource> {
        self.open.entry.calls.clone()
    }
}

impl Streams {
    /// Describes the other side of a stream, from the published decisions or else from the core.
    #[boxed]
    pub async fn party(
        &self,
        peer: NodeId,
        service: &Service,
        direction: Direction,
    ) -> Result<DatedParty, ApiError> {
        // This is read first, because the driver empties its table before it counts a change.
        let changes = self.permit_changes.load(Ordering::Acquire);
        let decisions = &self.agent.decisions;
        let permit = decisions.permit(peer, service, direction == Direction::In);
        if let Some((caller, permit)) = decisions.caller(peer).zip(permit) {
            return Ok((Party::new(caller, permit), changes));
        }
        let (now, service) = (self.agent.now(), service.clone());
        let read = move |agent: &Agent| Party::read(agent, now, peer, &service, direction);
        Ok((self.agent.query(read).await?, changes))
    }

    pub(super) fn source(
        &self,
        party: Party,
        service: &Service,
        direction: Direction,
        connection: Option<&Connection>,
        span: Span,
    ) -> Arc<CallSource> {
        let party = party.at(self.exposed_backend(service, direction));
        let shared =
            (self.calls.clone(), self.rates.clone(), self.unfinished.clone(), self.agent.clock);
        Arc::new(CallSource::new(shared, party, service.clone(), direction, connection, span))
    }

    /// Replaces what is known to be behind the exposed services.
    pub fn set_backends(&self, backends: BTreeMap<Service, Backend>) {
        *self.backends.lock() = backends;
    }

    /// Returns what is behind a service of this agent, whether it is exposed or a program listens.
    pub fn backend_of(&self, service: &Service) -> Option<Backend> {
        self.exposed_backend(service, Direction::In).or_else(|| {
            Some(match self.protocol_of(service)? {
                Protocol::Http => Backend::Web { base: String::new(), inherited: Vec::new() },
                _ => Backend::Bytes,
            })
        })
    }

    fn exposed_backend(&self, service: &Service, direction: Direction) -> Option<Backend> {
        self.backends.lock().get(service).filter(|_| direction == Direction::In).cloned()
    }

    /// Returns how long a caller has to wait for a clause's rate, if that is used up.
    pub fn rate_wait(&self, peer: NodeId, service: &Service, clause: &Clause) -> Option<Duration> {
        self.rates.wait(self.agent.clock.mono(), peer, service, clause)
    }

    /// Reads the permits of one peer's open streams again, or those of all.
    pub fn refresh_permits(&self, now: Now, agent: &Agent, peer: Option<NodeId>) {
        let tables = self.tables();
        self.permit_changes.fetch_add(1, Ordering::Release);
        self.access_changed.notify_one();
        // Thousands of streams can share one decision.
        let mut parties = BTreeMap::new();
        for entry in tables.peers.of(peer) {
            let calls = &entry.calls;
            let key = (entry.peer, &entry.service, entry.incoming);
            let party = parties.entry(key).or_insert_with(|| calls.read_party(agent, now));
            calls.refresh(party.clone(), self.exposed_backend(&calls.service, calls.direction));
            // The core follows only the streams of other agents, and ends those itself.
            if entry.peer == self.agent.node_id && !party.permit.for_stream().allows {
                let message = format!("this agent may no longer use its service {}", entry.service);
                entry.withdraw(ResetCause::Withdrawn, ApiError::new(Code::PolicyDenied, message));
            }
        }
    }

    /// Reads a new stream's permit again, if permits have changed since it was read.
    pub(super) fn recheck_permit(&self, entry: &Entry, changes: u64) {
        if changes != self.permit_changes.load(Ordering::Acquire) {
            let (handle, now, source) = (self.agent.clone(), self.agent.now(), entry.calls.clone());
            task::spawn(async move {
                handle.query(move |agent| source.refresh(source.read_party(agent, now), None)).await
            });
        }
    }
}
