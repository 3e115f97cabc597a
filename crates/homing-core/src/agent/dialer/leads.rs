//! Keeps what tickets, pointers and notes say about where a peer is, and asks the shell for pointers.
//!
//! A lead only adds routes. Unlike a seed, its peer is not believed about anyone else.

use std::net::SocketAddr;

use homing_types::pointer::{Pointer, PointerKey};
use homing_types::{NodeId, RelayRef};

use super::{Dialer, SeedTarget};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::routes;
use crate::agent::state::State;
use crate::io::{Answer, DialId, DialTarget, Failure, LeadCommand, Output, PeerHint, RequestId};
use crate::limits::LEADS_MAX;
use crate::links::redial::Goal;

/// Where a peer may be, until a link tells better.
#[derive(Default)]
pub(crate) struct Lead {
    /// The pointer key from a ticket, whose record may have expired.
    key: Option<PointerKey>,
    /// The relays in that record.
    pub(super) relays: Option<Vec<RelayRef>>,
    pub pointer: Option<Pointer>,
    pub direct: Vec<SocketAddr>,
    /// Its main door, from a note on the local network.
    pub nearby: Option<DialTarget>,
}

/// Returns the key of a peer's pointer, if it has one and this agent may fetch it.
pub(super) fn pointer_key(state: &State, peer: NodeId) -> Option<PointerKey> {
    if !state.uses_public_relay() {
        return None;
    }
    if let Some(record) = state.directory.known.record(peer) {
        let key = record.pointer_key().filter(|_| !record.is_withdrawn());
        return state.dialer.leads.get(&peer).and_then(|lead| lead.key).or(key);
    }
    let in_seed = state.dialer.seeds.iter().find_map(|seed| match &seed.target {
        SeedTarget::Hint(PeerHint::Ticket { record, .. }) if record.node_id() == peer => {
            record.pointer_key()
        }
        _ => None,
    });
    in_seed.or_else(|| state.dialer.leads.get(&peer)?.key)
}

impl Dialer {
    /// Returns the peer whose place a goal needs to know.
    pub(super) fn peer_to_find(&self, goal: Goal) -> Option<NodeId> {
        match goal {
            Goal::Peer(peer) => Some(peer),
            Goal::Seed(id) => self.seed(id)?.peer,
            Goal::Main(_) | Goal::Dht(_) | Goal::Inquiry => None,
        }
    }
}

impl Context<'_, Dialer> {
    pub(crate) fn on_lead(&mut self, request: RequestId, command: LeadCommand) {
        match command {
            LeadCommand::Meet(pointer) => {
                // As for a standby's probes, this goal accepts anyone and is never retried.
                let dial = self.dial(Goal::Peer(self.me), routes::to_pointer(&pointer).0);
                self.own().meetings.insert(dial, request);
                return;
            }
            LeadCommand::Note { note, source } => self.on_note(&note, source),
            LeadCommand::Pointer { peer, pointer } => {
                if self.lead(peer).pointer.replace(pointer.clone()) != Some(pointer) {
                    self.follow_lead(peer);
                }
            }
            LeadCommand::Ticket { record, .. } if record.node_id() == self.me => {
                return self.finish(request, Err(Failure::Myself));
            }
            LeadCommand::Ticket { record, direct } => {
                let peer = record.node_id();
                let known = self.directory.known.record(peer);
                let is_newest = known.is_none_or(|known| known.precedence(&record).is_lt());

                // A private agent's addresses admit no stranger, and a dial would show it ours.
                let is_private = !record.relays.is_empty() && record.direct.is_empty();
                let lead = self.lead(peer);
                lead.key = record.pointer_key().filter(|_| is_newest);
                lead.relays = is_newest.then(|| record.relays.clone());
                lead.direct = if is_private { Vec::new() } else { direct };
                self.follow_lead(peer);

                // An expired ticket still gives a lead, although its record is of no use.
                if record.check_lifetime(self.now).is_ok() {
                    self.emit(Change::RecordFound { record, from: None });
                }
            }
        }

        self.finish(request, Ok(Answer::Done { changed: true }));
    }

    /// Says who has answered a dial, if a command waits for that.
    pub(super) fn end_meeting(&mut self, dial: DialId, peer: Option<NodeId>) {
        if let Some(request) = self.own().meetings.remove(&dial) {
            self.finish(request, Ok(Answer::Met(peer)));
        }
    }

    /// Asks for the pointer of a goal's peer, and returns whether it has one.
    pub(super) fn request_pointer(&mut self, goal: Goal) -> bool {
        let Some(peer) = self.dialer.peer_to_find(goal) else { return false };
        let Some(key) = pointer_key(self, peer) else { return false };
        self.output(Output::FetchPointer { peer, key });
        true
    }

    /// Skips the backoff of a peer, also where it is a seed.
    pub(super) fn follow_lead(&mut self, peer: NodeId) {
        let now = self.now.mono;
        let seeds = self.dialer.seeds.iter().filter(|seed| seed.peer == Some(peer));
        for goal in seeds.map(|seed| Goal::Seed(seed.id)).collect::<Vec<_>>() {
            self.with_goal(goal, |redial| redial.skip_backoff(now));
        }
        self.skip_backoff(peer);
    }

    pub(super) fn lead(&mut self, peer: NodeId) -> &mut Lead {
        let leads = &mut self.own().leads;
        if leads.len() >= LEADS_MAX && !leads.contains_key(&peer) {
            leads.pop_first();
        }
        leads.entry(peer).or_default()
    }
}
