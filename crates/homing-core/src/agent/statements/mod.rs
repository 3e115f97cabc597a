//! Pairwise trust: issues, receives and expires statements.
//!
//! Every transition has the same order: persist one batch, close or admit streams and endpoints,
//! then inform the peer.

mod commands;
mod joins;
mod namesakes;
mod options;
mod recovery;
mod review;
mod shares;
mod succession;

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::statement::SignedStatement;
use homing_types::{Mono, NodeId, Seq, StatementError, StatementKind, Wall};
use tracing::{debug, info};

use super::change::Change;
use super::context::{Context, Part};
use super::instance::sign_record;
use super::state::Setup;
use super::touched::Touched;
use crate::deadlines::Deadlines;
use crate::io::floors::Subject;
use crate::io::{Command, Event, LinkId, Output, ShareOffer, TrustState, Write};
use crate::limits::{BUSY_MAX, EXPIRY_RECHECK};
use crate::message::{LookupKey, TrustSync};
use crate::trust::access::services_of;
use crate::trust::{StatementRejection, SyncOutcome, Terms, Trust, is_misdated};
pub(super) use namesakes::namesake;
pub(super) use options::GrantOptions;
use recovery::Recovery;

/// The statements exchanged with all peers.
pub(crate) struct Statements {
    pub trust: Trust,
    /// The offers to lend a service, oldest first.
    pub offers: Vec<ShareOffer>,
    /// Set when this run started without a store and has peers to recover from.
    recovery: Option<Recovery>,
    /// The requesters that have been reported for using a member's name.
    flagged: BTreeSet<NodeId>,
    /// The peers whose requests wait for an answer.
    pending: BTreeSet<NodeId>,
    /// The peers that are trusted without being members.
    pairwise: BTreeSet<NodeId>,
    /// The peers whose handshake was repeated while they seemed linked, until that link has had its test.
    repeated: Deadlines<NodeId>,
    touched: Touched,
    /// The time up to which expiries have been applied.
    reviewed_at: Wall,
}

impl Statements {
    pub(super) fn new(Setup { now, settings, me, stored, .. }: &mut Setup<'_>) -> Self {
        let lost_store = stored.own_record.is_none() && stored.statements.is_empty();
        let joins = !settings.relays.is_empty()
            || !settings.peers.is_empty()
            || settings.token_relays.values().any(|token| !token.relays.is_empty());
        Self {
            trust: Trust::new(*now, *me, std::mem::take(&mut stored.statements)),
            offers: std::mem::take(&mut stored.share_offers),
            recovery: (lost_store && joins).then(|| Recovery::new(*now)),
            flagged: BTreeSet::new(),
            pending: BTreeSet::new(),
            pairwise: BTreeSet::new(),
            repeated: Deadlines::default(),
            touched: Touched::default(),
            reviewed_at: now.wall,
        }
    }
}

impl Part for Context<'_, Statements> {
    fn on_change(&mut self, change: &Change) {
        self.own().touched.note(change);

        match change {
            // This part has had its tick by then, and a grant must narrow at once.
            Change::AccessChanged(_) => {
                self.review();
                self.flag_namesakes(self.statements.pending.clone());
            }
            Change::Started => self.take_over_stored(),
            Change::OtherHomeFound(_) => {
                if let Some(recovery) = &mut self.own().recovery {
                    recovery.has_moved = true;
                }
            }
            Change::FloorInherited(floors) => {
                self.void_stored(floors);
                self.forget_offers(floors.highest().unwrap_or_default());
            }
            Change::CommandResolved { request, peer, command } => {
                let (command, options) = GrantOptions::split(command);
                if let Command::Handshake { reason, services, lifetime, .. } = command {
                    let outcome = self.handshake(
                        *peer,
                        reason.clone(),
                        services.clone(),
                        *lifetime,
                        &options,
                    );
                    self.finish(*request, outcome);
                }
            }
            Change::ClaimGranted { request, peer, service, starts_over } => {
                let outcome = self.borrow_service(*peer, service, *starts_over);
                self.finish(*request, outcome);
            }
            // The new run may have lost its store.
            Change::PeerMoved(record) => self.unconfirm(record.node_id()),
            Change::LinkDown { peer, was_last: true, .. }
                if self
                    .statements
                    .repeated
                    .get(peer)
                    .is_some_and(|until| self.now.mono < until) =>
            {
                self.deliver_again(*peer);
            }
            Change::LookupEnded { key, lookup: Some(_) } if *key == LookupKey::NodeId(self.me) => {
                self.finish_recovery();
            }
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.review();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let (end, _) = self.statements.trust.expiries_after(self.statements.reviewed_at).next()?;
        let left = end.since(self.now.wall);
        Some(self.now.mono.after(left.clamp(Duration::from_millis(1), EXPIRY_RECHECK)))
    }
}

impl Context<'_, Statements> {
    pub(crate) fn on_trust(&mut self, link: LinkId, peer: NodeId, sync: &TrustSync) {
        let confirmed = |trust: &Trust| trust.pair(peer).is_some_and(|pair| pair.confirmed);
        let before = confirmed(&self.statements.trust);
        let mut synced = self.compare(peer, sync);
        for refused in std::mem::take(&mut synced.refused) {
            self.on_refused(link, peer, refused);
        }
        if let Some(recovery) = &mut self.own().recovery {
            recovery.hold_back(peer, sync, &mut synced);
        }
        self.apply(peer, synced);
        if !before && confirmed(&self.statements.trust) {
            self.emit(Change::SendCandidates(peer));
        }
    }

    fn compare(&mut self, peer: NodeId, sync: &TrustSync) -> SyncOutcome {
        let (now, me) = (self.now, self.me);
        let floors = self.instance.own.floors.clone();
        self.own().trust.learn(now, me, peer, sync, &floors)
    }

    fn apply(&mut self, peer: NodeId, synced: SyncOutcome) {
        let SyncOutcome { theirs, restored, mut void, .. } = synced;
        if let Some(returned) = restored.as_ref().or(void.as_ref()) {
            self.emit(Change::EpochReturned(returned.epoch()));
            self.forget_offers(returned.issued);
        }

        // The dates of a stolen key mean nothing, so the owner decides and not the floor.
        let mut restored = restored.or(void.take_if(|s| s.generation() < self.key.epoch()));
        // A grant of ours that predates the trust floor is answered with a revocation.
        let revoked = void.and_then(|void| {
            self.sign(peer, Terms { above: void.sequence, ..Terms::no(StatementKind::Revoke) }).ok()
        });

        let floors = &self.instance.own.floors;
        let reduced =
            restored.as_ref().and_then(|old| self.without_ended(old, theirs.as_ref(), floors));
        let ours = match restored.take_if(|s| s.generation() != self.key.generation()) {
            // Nobody has confirmed a grant of an earlier key, so what is left of it waits too.
            Some(old) => self.take_over_returned(&old, reduced),
            None => reduced.inspect(|_| restored = None).or(restored.clone()),
        };
        let ours = revoked.or(ours);

        let mut batch: Vec<Write> =
            [&theirs, &ours].into_iter().flatten().cloned().map(Write::Statement).collect();
        let has_changed = !batch.is_empty();
        if has_changed {
            batch.extend(self.write_record_of(peer));
            self.persist(batch);
        }

        if let Some(statement) = theirs {
            self.counters().statements_accepted += 1;
            self.own().trust.keep_theirs(peer, statement);
        }
        if let Some(statement) = ours {
            self.own().trust.keep_ours(statement);
        }
        if let (Some(_), Some(pair)) = (restored, self.own().trust.pair_mut(peer)) {
            pair.confirmed = true;
            info!(peer = %peer.fmt_short(), "own statement restored from the peer's copy");
            self.notify(Event::TrustRestored { peer });
        }

        if has_changed {
            self.output(Output::PermitsChanged { peer: Some(peer) });
        }
        self.on_statements(peer);
    }

    fn on_refused(&mut self, link: LinkId, peer: NodeId, refused: StatementRejection) {
        self.counters().statements_refused += 1;
        debug!(peer = %peer.fmt_short(), ?refused, "statement refused");
        match refused {
            StatementRejection::Invalid(what) => self.notify(Event::Misbehaviour { link, what }),
            StatementRejection::Clock(offset_ms) => {
                self.emit(Change::ClockSkewed { peer, offset_ms })
            }
            StatementRejection::Full => {}
        }
    }

    /// Sends a request that the user has repeated. The peer may have moved with only its key since it
    /// confirmed that, and we may not know.
    fn repeat_request(&mut self, peer: NodeId) {
        if !self.connections.links.is_connected(peer) {
            return self.deliver_again(peer);
        }

        // A run that we are linked to has the request, and would not confirm it again. But the link
        // may be dead.
        let now = self.now.mono;
        self.own().repeated.take_due(now);
        self.own().repeated.set(peer, Some(now.after(BUSY_MAX)));
        self.emit(Change::DoubtPeer(peer));
    }

    fn deliver_again(&mut self, peer: NodeId) {
        self.unconfirm(peer);
        self.on_statements(peer);
    }

    /// Marks our statement as unconfirmed, so that it is sent again.
    fn unconfirm(&mut self, peer: NodeId) {
        if let Some(pair) = self.own().trust.pair_mut(peer) {
            pair.confirmed = false;
        }
    }

    /// Applies the statements with a peer, and has them sent to it.
    fn on_statements(&mut self, peer: NodeId) {
        self.announce(peer);
        self.emit(Change::StatementsChanged(peer));
    }

    /// Logs a changed state of trust, and closes the peer's streams if trust has ended.
    fn announce(&mut self, peer: NodeId) {
        let now = self.now;
        let Some(pair) = self.own().trust.pair_mut(peer) else { return };
        let to = pair.state(now);
        let from = pair.announced.replace(to).unwrap_or(TrustState::None);
        if from == to {
            return;
        }
        self.audit_trust(peer, from, to);
        if from == TrustState::Mutual {
            self.output(Output::Sever { peer });
        }
        // The limits of a request end when it expires, without a new statement.
        self.output(Output::PermitsChanged { peer: Some(peer) });
        info!(peer = %peer.fmt_short(), ?from, ?to, "trust changed");
        self.emit(Change::TrustChanged { peer, from, to });
    }

    /// Signs a statement in which the lent services keep their own ends. A share that is granted
    /// again as it was stays one.
    fn sign(&self, peer: NodeId, terms: Terms) -> Result<SignedStatement, StatementError> {
        let trust = &self.statements.trust;
        let new = trust.sign(self.now, &self.key, peer, terms)?;
        let Some(old) = trust.pair(peer).and_then(|pair| pair.ours.as_ref()) else {
            return Ok(new);
        };
        let is_share = old.is_share()
            && [old.kind, new.kind] == [StatementKind::Grant; 2]
            && new.scope() == old.scope()
            && new.deference() == old.deference();
        new.with_ends(&self.key, old.ends())?.marked(&self.key, is_share)
    }

    /// Persists statements of ours in one batch with `more`, and applies them.
    fn keep(&mut self, statements: Vec<SignedStatement>, more: impl IntoIterator<Item = Write>) {
        self.persist(statements.iter().cloned().map(Write::Statement).chain(more).collect());
        for statement in statements {
            self.output(Output::PermitsChanged { peer: Some(statement.to) });
            let (peer, trust) = (statement.to, &self.statements.trust);
            let old = trust.pair(peer).and_then(|pair| pair.ours.as_ref());
            let has_new_limits = old.is_some_and(|old| {
                old.limits() != statement.limits() || old.ends() != statement.ends()
            });
            let before = trust.state(self.now, peer);
            self.own().trust.keep_ours(statement);
            // A new state has an entry of its own.
            if has_new_limits && before == self.statements.trust.state(self.now, peer) {
                self.audit_trust(peer, before, before);
            }
            self.on_statements(peer);
        }
    }

    /// Signs, persists and applies a statement about `peer`.
    fn issue(&mut self, peer: NodeId, terms: Terms) -> Result<(), StatementError> {
        let statement = self.sign(peer, terms)?;
        let record = self.write_record_of(peer);
        self.keep(vec![statement], record);
        Ok(())
    }

    /// Revokes or narrows a grant and raises the trust floor, so the old grant cannot be restored.
    fn restrict(&mut self, peer: NodeId, terms: Terms) -> Result<(), StatementError> {
        let statement = self.sign(peer, terms)?;
        self.keep_restriction(vec![statement], &[Subject::Peer(peer)], Vec::new());
        Ok(())
    }

    /// Persists a restriction in one batch with the reissued other grants, the new record and `more`.
    fn keep_restriction(
        &mut self,
        mut statements: Vec<SignedStatement>,
        subjects: &[Subject],
        mut more: Vec<Write>,
    ) {
        let (now, trust) = (self.now, &self.statements.trust);
        let peers: BTreeSet<_> = statements.iter().map(|statement| statement.to).collect();
        let replaced = peers.iter().filter_map(|peer| trust.pair(*peer)?.ours.as_ref());
        // The floor must exceed the revoked grant's date, even if a wrong clock put it in the
        // future.
        let floor = replaced.map(|s| Wall(s.issued.0.saturating_add(1))).fold(now.wall, Wall::max);
        let mut floors = self.instance.own.floors.clone();
        for subject in subjects {
            floors.raise(self.me, subject, floor);
        }
        // The other grants get a date above this floor, which may become the common one.
        let others = trust.iter().filter(|(other, pair)| {
            !peers.contains(other)
                && matches!(pair.state(now), TrustState::Mutual | TrustState::Requested)
        });
        statements.extend(others.filter_map(|(other, _)| self.reissue(other)));
        let record = sign_record(self, &floors).map(Box::new);
        more.extend(record.as_ref().map(|r| Write::OwnRecord(r.record.clone())));
        self.keep(statements, more);
        self.emit(Change::FloorRaised { floors, record });
    }

    /// Signs a statement again with a new date; a request becomes a grant once trust is mutual.
    fn reissue(&self, peer: NodeId) -> Option<SignedStatement> {
        let (now, pair) = (self.now, self.statements.trust.pair(peer)?);
        let ours = pair.ours.as_deref()?;
        let mutual = pair.state(now) == TrustState::Mutual;
        let life = ours.expires.map(|end| end.since(ours.issued));
        let redated = life.filter(|_| is_misdated(now, ours)).map(|life| now.wall.after(life));
        let terms = Terms {
            kind: if mutual { StatementKind::Grant } else { ours.kind },
            services: services_of(if mutual { ours.approved_scope() } else { ours.scope() }),
            expires: redated.or(ours.expires),
            reason: ours.reason.clone().filter(|_| !mutual),
            name: ours.name.clone(),
            above: Seq(0),
            is_upkeep: true,
            requested: if mutual {
                pair.requested_by_us(now)
            } else {
                pair.ours.as_ref()?.requested()
            },
            require: None,
            deference: pair.ours.as_ref()?.deference(),
            limits: pair.ours.as_ref()?.limits().clone(),
        };
        self.sign(peer, terms).ok()
    }
}
