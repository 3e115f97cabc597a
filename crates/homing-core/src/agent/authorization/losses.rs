//! Keeps [`crate::restrictions`] up to date, and refuses the calls that a lost one may concern.

use homing_types::attestation::Requirement;
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{NodeId, Record, Scope, Service};

use super::{Authorization, RETRY_MIN};
use crate::agent::access::built_in;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome};
use crate::agent::state::State;
use crate::io::{Answer, Failure, Output, ServiceRequirements};
use crate::restrictions::{Losses, StartRestrictions};
use crate::trust::Pair;
use crate::trust::state::{is_consent, is_reset};

impl Context<'_, Authorization> {
    pub(crate) fn start_with(&mut self, services: ServiceRequirements, start: &StartRestrictions) {
        let restrictions = &mut self.own().restrictions;
        // A damaged file matches no mark, so all of them are kept.
        if let Ok(required) = &services {
            for (service, requirement) in required {
                restrictions.load_service(service, requirement);
            }
            for service in &start.declared {
                restrictions.declare_service(service, required.get(service));
            }
        }
        for (name, restricts) in &start.settings {
            restrictions.decide_setting(name, *restricts);
        }
        self.own().services = services;
        self.publish_marks();
    }

    /// Takes the owner's decision on a service, and answers whether that has reopened anything.
    pub(crate) fn decide(&mut self, service: &Service, required: Option<&Requirement>) -> Outcome {
        let before = self.authorization.restrictions.lost_count();
        self.own().restrictions.decide_service(service, required);
        self.publish_marks();
        Ok(Answer::Done { changed: self.authorization.restrictions.lost_count() < before })
    }

    pub(super) fn review_restrictions(&mut self, change: &Change) {
        match change {
            Change::Started | Change::OwnMembershipsChanged(_) => {
                for peer in self.statements.trust.iter().map(|(peer, _)| peer).collect::<Vec<_>>() {
                    self.note_statement(peer);
                }
                self.publish_marks();
            }
            Change::StatementsChanged(peer) => self.review_statement(*peer),
            Change::OtherHomeFound(record) => self.inherit(record),
            _ => {}
        }
    }

    fn review_statement(&mut self, peer: NodeId) {
        let was_lost = self.authorization.restrictions.has_lost_peer(peer);
        if self.note_statement(peer) {
            self.publish_marks();
            if was_lost {
                self.resume_calls(peer);
            }
        }
    }

    fn note_statement(&mut self, peer: NodeId) -> bool {
        let Some(pair) = self.statements.trust.pair(peer) else { return false };
        let Some(ours) = pair.ours.clone() else { return false };
        let restricts = restricts_member(self, pair, &ours);
        self.own().restrictions.note_statement(&ours, restricts)
    }

    fn inherit(&mut self, record: &Record) {
        let is_news = record.rank() > self.authorization.compared;
        if !is_news || !self.is_active() || record.instance == self.settings.instance {
            return;
        }
        self.own().compared = record.rank();
        self.own().restrictions.inherit(&record.restriction_marks(), record.issued);
        if self.authorization.restrictions.lost_count() > 0 {
            self.enforce(None);
            self.output(Output::PermitsChanged { peer: Some(self.me) });
            self.publish_marks();
        }
    }

    fn publish_marks(&mut self) {
        let marks = self.authorization.restrictions.marks();
        if marks != self.instance.own.marks {
            self.emit(Change::MarksChanged(marks));
        }
    }
}

/// Returns whether a fleet's policy could give the peer more if our statement were gone. An outsider
/// needs no mark, because it has nothing without a statement.
fn restricts_member(state: &State, pair: &Pair, ours: &SignedStatement) -> bool {
    let has_terms = ours.services.is_some() || ours.expires.is_some() || pair.required.is_some();
    let is_neutral = is_reset(ours) || ours.is_share() || (is_consent(ours) && !has_terms);
    if !state.fleets.has_joined() || is_neutral {
        return false;
    }
    let narrows = |it: &SignedStatement| it.deference() == Some(Deference::Narrow);
    // A member is blocked without a handshake, and its membership may be unknown here.
    narrows(ours)
        || pair.theirs.as_ref().map_or(!is_consent(ours), narrows)
        || !state.access(state.now, ours.to).on_return().shared_fleets().is_empty()
}

/// Returns whether a peer has only just connected, and may be about to return a lost statement.
pub(super) fn awaits_statement(state: &State, peer: NodeId) -> bool {
    let mut links = state.connections.links.of(peer);
    state.authorization.restrictions.has_lost_peer(peer)
        && links.all(|link| state.now.mono.since(link.up_at) < RETRY_MIN)
}

/// Returns the failure of a stream that a grant or policy permits, but that may not open.
pub(super) fn refusal(state: &State, peer: NodeId, service: &Service, reason: String) -> Failure {
    if state.authorization.restrictions.shuts_out(peer, service) {
        let scope = Scope::Only([].into());
        return Failure::ScopeDenied { peer, service: service.clone(), scope };
    }
    Failure::Unattested { peer, reason }
}

/// Names what has been lost.
pub(crate) fn view(state: &State) -> Losses {
    let own = [Service::CONTENT, Service::MESSAGE, Service::PING, Service::TOPIC, Service::TUN];
    let earlier = state.instance.returned.iter().flat_map(|record| &record.services);
    let listed = state.instance.own.services.iter().chain(earlier).cloned();
    let is_trusted = |peer: &NodeId| state.access(state.now, *peer).relation().is_trusted();
    let peers = state.connections.links.peers().filter(is_trusted);
    state.authorization.restrictions.losses(listed.chain(own.into_iter().map(built_in)), peers)
}
