//! Issues, receives and expires trust statements, and applies changes of trust.
//!
//! Every transition has the same order: persist one batch, close or admit streams and endpoints,
//! then inform the peer.

use homing_base::limits::DIRECT_ADDRESSES_MAX;
use homing_base::statement::SignedStatement;
use homing_base::{Mono, NodeId, Now, Seq, StatementError, StatementKind, Wall};
use tracing::{debug, info};

use super::Agent;
use super::protocols::PeerEvent;
use crate::io::{Event, LinkId, Output, TrustState, Write};
use crate::limits::{REDIAL_MAX, TRUST_REPEAT_FIRST};
use crate::links::Link;
use crate::links::redial::Goal;
use crate::message::{ByeReason, Candidates, Message, TrustSync};
use crate::trust::access::services_of;
use crate::trust::{StatementRejection, SyncOutcome, Terms, Trust, is_undelivered};

impl Agent {
    pub(super) fn on_trust(&mut self, now: Now, id: LinkId, peer: NodeId, sync: &TrustSync) {
        let mutual = self.trust.is_mutual(now, peer);
        let Some(link) = self.links.link_mut(id) else { return };
        if !mutual && !link.statements.take(now.mono) {
            self.counters.messages_shed += 1;
            return;
        }
        let floor = self.own.floor;
        let confirmed = |trust: &Trust| trust.pair(peer).is_some_and(|pair| pair.confirmed);
        let before = confirmed(&self.trust);
        let mut synced = self.trust.learn(now, self.me, peer, sync, floor);
        for refused in std::mem::take(&mut synced.refused) {
            self.on_statement_refused(now, id, peer, refused);
        }
        self.hold_back(peer, sync, &mut synced);
        self.apply_trust_sync(now, peer, synced);
        self.settle_trust(now, peer);
        self.send_trust(now, peer);
        if !before && confirmed(&self.trust) {
            // The peer ignored candidates that were sent before it accepted our statement.
            self.resend_candidates(now, peer);
        }
    }

    pub(super) fn resend_candidates(&mut self, now: Now, peer: NodeId) {
        for id in self.links.ids_of(peer) {
            if let Some(link) = self.links.link_mut(id) {
                link.last_sent.candidates = None;
            }
        }
        self.send_candidates(now, peer);
    }

    pub(super) fn apply_trust_sync(&mut self, now: Now, peer: NodeId, synced: SyncOutcome) {
        let SyncOutcome { theirs, restored, void, .. } = synced;
        let revoked = void.and_then(|void| self.answer_void(now, peer, &void));
        let ours = revoked.or(restored.clone());
        let mut batch: Vec<Write> =
            [&theirs, &ours].into_iter().flatten().cloned().map(Write::Statement).collect();
        if batch.is_empty() {
            return;
        }
        batch.extend(self.write_record_of(peer));
        self.persist(batch);
        if let Some(statement) = theirs {
            self.counters.statements_accepted += 1;
            self.trust.keep_theirs(peer, statement);
        }
        if let Some(statement) = ours {
            self.trust.keep_ours(statement);
        }
        if let (Some(_), Some(pair)) = (restored, self.trust.pair_mut(peer)) {
            pair.confirmed = true;
            info!(peer = %peer.fmt_short(), "own statement restored from the peer's copy");
            self.notify(Event::TrustRestored { peer });
        }
    }

    /// Signs a revocation for a grant of ours that predates the trust floor.
    fn answer_void(
        &self,
        now: Now,
        peer: NodeId,
        void: &SignedStatement,
    ) -> Option<SignedStatement> {
        let terms = Terms { above: void.sequence, ..Terms::no(StatementKind::Revoke) };
        self.trust.sign(now, &self.key, peer, terms).ok()
    }

    fn on_statement_refused(
        &mut self,
        now: Now,
        id: LinkId,
        peer: NodeId,
        refused: StatementRejection,
    ) {
        self.counters.statements_refused += 1;
        debug!(peer = %peer.fmt_short(), ?refused, "statement refused");
        match refused {
            StatementRejection::Invalid(what) => {
                self.notify(Event::Misbehaviour { link: id, what })
            }
            StatementRejection::Clock(ms) => self.report_clock_skew(now, Some(peer), Some(ms)),
            StatementRejection::Full => {}
        }
    }

    /// Reports a changed trust state and applies its effects.
    pub(super) fn settle_trust(&mut self, now: Now, peer: NodeId) {
        let Some(pair) = self.trust.pair_mut(peer) else { return };
        let to = pair.state(now);
        let from = pair.announced.replace(to).unwrap_or(TrustState::None);
        if from == to {
            return;
        }
        self.dirty = true;
        self.on_peer_event(now, PeerEvent::Changed);
        self.audit_trust(now, peer, from, to);
        if from == TrustState::Mutual {
            self.expel_peer(peer);
        }
        info!(peer = %peer.fmt_short(), ?from, ?to, "trust changed");
        self.notify(Event::TrustChanged { peer, from, to });
        if from == TrustState::Mutual {
            self.send_trust(now, peer);
            let links = self.links.ids_of(peer);
            links.into_iter().for_each(|id| self.close(now, id, ByeReason::Idle));
        }
        if to == TrustState::Mutual {
            self.admit_peer(now, peer);
        }
    }

    pub(super) fn expel_peer(&mut self, peer: NodeId) {
        self.outputs.push_back(Output::Sever { peer });
        for endpoint in self.admission.expel(peer) {
            self.outputs.push_back(Output::Expel { endpoint });
        }
        self.candidates.remove(&peer);
    }

    pub(super) fn admit_peer(&mut self, now: Now, peer: NodeId) {
        for endpoint in self.admission.admit(peer) {
            self.outputs.push_back(Output::Admit { endpoint, peer });
        }
        self.send_trust(now, peer);
        self.send_candidates(now, peer);
        if let Some(goal) = self.goals.get_mut(&Goal::Peer(peer)) {
            goal.skip_backoff(now.mono);
        }
    }

    /// Sends both statements on every link that has not carried them yet.
    pub(super) fn send_trust(&mut self, now: Now, peer: NodeId) {
        let sync = self.trust.sync(peer);
        let nothing = sync.mine.is_none() && sync.yours.is_none();
        for id in self.links.ids_of(peer) {
            let Some(link) = self.links.link_mut(id) else { continue };
            if link.last_sent.trust.as_ref() == Some(&sync)
                || (nothing && link.last_sent.trust.is_none())
            {
                continue;
            }
            link.last_sent.trust = Some(sync.clone());
            link.last_sent.trust_at = now.mono;
            link.last_sent.trust_repeats = 0;
            self.send(id, Message::Trust(sync.clone()));
        }
    }

    /// Resends statements that a connected peer has not confirmed.
    pub(super) fn repeat_trust(&mut self, now: Now) {
        let due = |link: &Link| self.trust_repeat_at(now, link).is_some_and(|at| at <= now.mono);
        let due: Vec<LinkId> = self.links.iter().filter(|l| due(l)).map(|l| l.id).collect();
        for id in due {
            let Some(link) = self.links.link_mut(id) else { continue };
            link.last_sent.trust_at = now.mono;
            link.last_sent.trust_repeats += 1;
            if let Some(sync) = link.last_sent.trust.clone() {
                self.send(id, Message::Trust(sync));
            }
        }
    }

    pub(super) fn trust_repeat_at(&self, now: Now, link: &Link) -> Option<Mono> {
        let pair = self.trust.pair(link.peer()?)?;
        link.last_sent.trust.as_ref().filter(|_| is_undelivered(now, pair))?;
        let wait = TRUST_REPEAT_FIRST.saturating_mul(1 << link.last_sent.trust_repeats.min(8));
        Some(link.last_sent.trust_at.after(wait.min(REDIAL_MAX)))
    }

    /// Sends our main door's addresses to a trusted peer on every link that has not carried them
    /// yet.
    pub(super) fn send_candidates(&mut self, now: Now, peer: NodeId) {
        if !self.is_admitted(now, peer) || !self.active() || self.own.record().is_none() {
            return;
        }
        let Some(facts) = &self.facts else { return };
        let candidates = Candidates {
            endpoint: self.settings.main,
            proof: self.main_proof.clone(),
            direct: facts.direct.iter().take(DIRECT_ADDRESSES_MAX).copied().collect(),
            relays: facts.relays.iter().take(homing_base::limits::RELAYS_MAX).cloned().collect(),
            network: facts.network,
            port_prediction: self.settings.port_prediction.then_some(true),
        };
        for id in self.links.ids_of(peer) {
            let Some(link) = self.links.link_mut(id) else { continue };
            if link.last_sent.candidates.as_ref() != Some(&candidates) {
                link.last_sent.candidates = Some(candidates.clone());
                self.send(id, Message::Candidates(candidates.clone()));
            }
        }
    }

    pub(super) fn mutual_peers(&self, now: Now) -> impl Iterator<Item = NodeId> {
        let mutual = move |state| state == TrustState::Mutual;
        self.trust.iter().filter(move |(_, p)| mutual(p.state(now))).map(|(peer, _)| peer)
    }

    /// Peers that we have granted trust, whether or not they have responded.
    fn consents(&self, now: Now) -> impl Iterator<Item = NodeId> {
        let given = |state| matches!(state, TrustState::Mutual | TrustState::Requested);
        self.trust.iter().filter(move |(_, p)| given(p.state(now))).map(|(peer, _)| peer)
    }

    /// Signs, persists and applies a statement about `peer`.
    pub(super) fn issue_statement(
        &mut self,
        now: Now,
        peer: NodeId,
        terms: Terms,
    ) -> Result<(), StatementError> {
        let statement = self.trust.sign(now, &self.key, peer, terms)?;
        let mut batch = vec![Write::Statement(statement.clone())];
        batch.extend(self.write_record_of(peer));
        self.persist(batch);
        self.trust.keep_ours(statement);
        self.settle_trust(now, peer);
        self.send_trust(now, peer);
        self.dirty = true;
        Ok(())
    }

    /// Revokes or narrows a grant and raises the trust floor, so the old grant cannot be restored.
    /// The statement, the reissued other grants and the new record are persisted in one batch.
    pub(super) fn issue_restriction(
        &mut self,
        now: Now,
        peer: NodeId,
        terms: Terms,
    ) -> Result<(), StatementError> {
        let ours = self.trust.pair(peer).and_then(|p| p.ours.as_ref());
        // The floor must exceed the revoked grant's date, even if a wrong clock put it in the
        // future.
        let after = ours.map_or(Wall(0), |s| Wall(s.issued.0.saturating_add(1)));
        let floor = now.wall.max(after);
        let statement = self.trust.sign(now, &self.key, peer, terms)?;
        let stay: Vec<NodeId> = self.consents(now).filter(|p| *p != peer).collect();
        let mut statements = vec![statement];
        for other in &stay {
            statements.extend(self.reissue_statement(now, *other));
        }
        self.own.raise_floor(Some(floor));
        let mut batch: Vec<Write> = statements.iter().cloned().map(Write::Statement).collect();
        let record = self.sign_own(now);
        batch.extend(record.as_ref().map(|r| Write::OwnRecord(r.record.clone())));
        self.persist(batch);
        statements.into_iter().for_each(|s| self.trust.keep_ours(s));
        self.settle_trust(now, peer);
        self.send_trust(now, peer);
        stay.into_iter().for_each(|other| self.send_trust(now, other));
        if let Some(record) = record {
            self.keep_own(now, record);
        }
        self.dirty = true;
        Ok(())
    }

    /// Reissues a statement with a new date; a request becomes a grant once trust is mutual.
    fn reissue_statement(&self, now: Now, peer: NodeId) -> Option<SignedStatement> {
        let pair = self.trust.pair(peer)?;
        let ours = pair.ours.as_deref()?;
        let mutual = pair.state(now) == TrustState::Mutual;
        let misdated = crate::trust::is_misdated(now, ours);
        let life = ours.expires.map(|end| end.since(ours.issued));
        let redated = life.filter(|_| misdated).map(|life| now.wall.after(life));
        let terms = Terms {
            kind: if mutual { StatementKind::Grant } else { ours.kind },
            services: services_of(if mutual { ours.approved_scope() } else { ours.scope() }),
            expires: redated.or(ours.expires),
            reason: ours.reason.clone().filter(|_| !mutual),
            name: ours.name.clone(),
            above: Seq(0),
            requested: pair.requested_by_us(now),
            require: None,
        };
        self.trust.sign(now, &self.key, peer, terms).ok()
    }

    /// Reissues statements that were signed while the clock was ahead, because peers would reject
    /// them. Their lifetimes are preserved.
    pub(super) fn reissue_future_statements(&mut self, now: Now) {
        if !self.active() {
            return;
        }
        let renewed: Vec<SignedStatement> =
            self.trust.misdated(now).filter_map(|peer| self.reissue_statement(now, peer)).collect();
        self.persist(renewed.iter().cloned().map(Write::Statement).collect());
        for statement in renewed {
            let peer = statement.to;
            self.trust.keep_ours(statement);
            self.settle_trust(now, peer);
            self.send_trust(now, peer);
        }
    }
}
