//! Trust between identities. The latest statement in each direction applies, and trust is mutual
//! while both consent and neither has expired (see [`state`]).
//!
//! Both sides store both statements, and [`Trust::learn`] compares them with the peer's copies.
//! Delivery therefore needs no acknowledgement, the next link repairs the effects of a crash, and
//! an agent that lost its store recovers its own statements. What it has ended since is
//! never recovered (see [`Floors`]).
//!
//! This module does no I/O. The caller persists each statement before adding it here.

pub(crate) mod access;
pub(crate) mod loans;
pub(crate) mod renewal;
pub(crate) mod request;
pub(crate) mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use homing_types::attestation::Requirement;
use homing_types::cbor::CborError;
use homing_types::permit::GrantLimits;
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{
    IdentityKey, Name, NodeId, Now, Scope, Seq, Service, Statement, StatementError, StatementKind,
    UnverifiedStatement, Wall,
};

use crate::io::TrustState;
use crate::io::floors::Floors;
use crate::limits::{CLOCK_BACK_MAX, DELIVERY_MAX, PENDING_MAX, SEQUENCE_MAX};
use crate::message::TrustSync;
use state::{derive_signed, is_consent, is_reset};

/// The latest statement in each direction between this agent and a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pair {
    pub ours: Option<SignedStatement>,
    /// The evidence that `ours` requires; an error if this version cannot read it.
    pub required: Option<Result<Requirement, CborError>>,
    pub theirs: Option<SignedStatement>,
    /// Whether the peer has confirmed `ours` since this daemon started.
    pub confirmed: bool,
    /// The state that was last announced.
    pub announced: Option<TrustState>,
}

impl Pair {
    pub(crate) fn state(&self, now: Now) -> TrustState {
        derive_signed(now, self.ours.as_ref(), self.theirs.as_ref())
    }

    fn expiries(&self) -> impl Iterator<Item = Wall> {
        let consents = self.ours.iter().chain(&self.theirs).filter(|s| is_consent(s));
        consents.flat_map(|s| s.ends().values().copied().chain(s.expires))
    }

    /// Returns whether our statement is still relevant but dated in the future.
    pub(crate) fn is_misdated(&self, now: Now) -> bool {
        // Signing a declined request again would reopen it.
        let is_over = matches!(
            self.state(now),
            TrustState::RejectedByPeer | TrustState::RevokedByPeer | TrustState::None
        );
        self.ours.as_ref().is_some_and(|s| is_misdated(now, s) && (is_reset(s) || !is_over))
    }
}

/// The contents of a statement to be signed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Terms {
    pub kind: StatementKind,
    pub services: Option<Vec<Service>>,
    pub expires: Option<Wall>,
    pub reason: Option<String>,
    pub name: Option<Name>,
    /// An additional sequence number that the statement must exceed.
    pub above: Seq,
    /// Whether nobody has decided anything about this peer, so that its request for more stays open.
    pub is_upkeep: bool,
    /// Additional services that we ask to use.
    pub requested: Option<Scope>,
    /// Replaces the required evidence; `None` keeps that of our previous statement.
    pub require: Option<Option<Requirement>>,
    /// How the consent defers to a fleet's policy; `None` for a grant that replaces it.
    pub deference: Option<Deference>,
    /// The limits on calls to some of the services.
    pub limits: GrantLimits,
}

impl Terms {
    /// Returns the terms that cancel all earlier ones.
    pub(crate) fn reset() -> Self {
        Self { deference: Some(Deference::Reset), ..Self::no(StatementKind::Grant) }
    }

    /// Returns the terms of a rejection or revocation.
    pub(crate) fn no(kind: StatementKind) -> Self {
        Self {
            kind,
            services: None,
            expires: None,
            reason: None,
            name: None,
            above: Seq(0),
            is_upkeep: false,
            requested: None,
            require: Some(None),
            deference: None,
            limits: GrantLimits::new(),
        }
    }
}

/// The new information in a peer's [`TrustSync`].
#[derive(Debug, Default)]
pub(crate) struct SyncOutcome {
    /// The peer's own statement, newer than what we held.
    pub theirs: Option<SignedStatement>,
    /// Our own statement that we had lost.
    pub restored: Option<SignedStatement>,
    /// Our own consent that predates the floor but that the peer still considers valid.
    pub void: Option<SignedStatement>,
    /// Statements that were refused, and why.
    pub refused: Vec<StatementRejection>,
}

/// The reason a statement was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StatementRejection {
    /// The encoding, signature, key or sequence is invalid, which indicates misbehaviour.
    Invalid(String),
    /// One of the clocks is wrong. The value is our clock minus theirs, in ms.
    Clock(i64),
    /// Too many requests are pending.
    Full,
}

/// The trust statements exchanged with all peers.
#[derive(Debug, Default)]
pub(crate) struct Trust {
    pairs: BTreeMap<NodeId, Pair>,
    /// When each consent ends or has ended.
    expiries: BTreeSet<(Wall, NodeId)>,
}

impl Trust {
    /// Loads stored statements, ignoring those that do not involve `me`.
    pub(crate) fn new(now: Now, me: NodeId, stored: Vec<SignedStatement>) -> Self {
        let mut trust = Self::default();
        for statement in stored {
            let from = statement.from.node_id();
            if from == me {
                trust.keep_ours(statement);
            } else if statement.to == me {
                trust.keep_theirs(from, statement);
            }
        }
        for pair in trust.pairs.values_mut() {
            pair.announced = Some(pair.state(now));
        }
        trust
    }

    pub(crate) fn pair(&self, peer: NodeId) -> Option<&Pair> {
        self.pairs.get(&peer)
    }

    pub(crate) fn pair_mut(&mut self, peer: NodeId) -> Option<&mut Pair> {
        self.pairs.get_mut(&peer)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Pair)> {
        self.pairs.iter().inspect(|_| crate::work::count()).map(|(peer, pair)| (*peer, pair))
    }

    pub(crate) fn state(&self, now: Now, peer: NodeId) -> TrustState {
        self.pairs.get(&peer).map_or(TrustState::None, |pair| pair.state(now))
    }

    pub(crate) fn is_mutual(&self, now: Now, peer: NodeId) -> bool {
        self.state(now, peer) == TrustState::Mutual
    }

    /// Lists the peers with mutual trust.
    pub(crate) fn mutual(&self, now: Now) -> impl Iterator<Item = NodeId> {
        self.iter()
            .filter(move |(_, pair)| pair.state(now) == TrustState::Mutual)
            .map(|(peer, _)| peer)
    }

    /// Signs a statement that supersedes all earlier ones with `peer`. The caller persists it and
    /// then calls [`Trust::keep_ours`].
    pub(crate) fn sign(
        &self,
        now: Now,
        key: &IdentityKey,
        peer: NodeId,
        terms: Terms,
    ) -> Result<SignedStatement, StatementError> {
        let pair = self.pairs.get(&peer);
        let newest = |s: Option<&SignedStatement>| s.map_or(Seq(0), |s| s.sequence);
        let ours = newest(pair.and_then(|p| p.ours.as_ref()));
        // Also exceed the peer's sequence, to distinguish a new request from an answered one.
        let theirs = newest(pair.and_then(|p| p.theirs.as_ref()));

        let Terms {
            kind,
            services,
            expires,
            reason,
            name,
            above,
            is_upkeep,
            requested,
            require,
            deference,
            limits,
        } = terms;
        let require =
            require.map_or_else(|| pair.and_then(|p| p.required.clone()).transpose(), Ok)?;

        // A sequence above that of a request would answer it.
        let sequence = if is_upkeep && pair.is_some_and(|p| p.requested_by_peer(now).is_some()) {
            Seq(ours.0 + 1)
        } else {
            ours.max(theirs).max(above).next(now.wall)
        };

        let signed = Statement {
            kind,
            from: key.public(),
            to: peer,
            sequence,
            issued: now.wall,
            expires,
            services,
            reason,
            name,
        }
        .sign_limiting(key, requested.as_ref(), require, deference, limits)?;
        Ok(renewal::keep_length(signed, pair.and_then(|p| p.ours.as_ref()), key))
    }

    /// Records our statement once it has been persisted.
    pub(crate) fn keep_ours(&mut self, statement: SignedStatement) {
        self.update(statement.to, |pair| {
            if pair.ours.as_ref().is_none_or(|old| outranks(&statement, old)) {
                pair.required = statement.requirement().transpose();
                pair.ours = Some(statement);
                pair.confirmed = false;
            }
        });
    }

    /// Records the peer's statement once it has been persisted.
    pub(crate) fn keep_theirs(&mut self, peer: NodeId, statement: SignedStatement) {
        self.update(peer, |pair| {
            if pair.theirs.as_ref().is_none_or(|old| outranks(&statement, old)) {
                pair.theirs = Some(statement);
            }
        });
    }

    fn update(&mut self, peer: NodeId, change: impl FnOnce(&mut Pair)) {
        let pair = self.pairs.entry(peer).or_default();
        for end in pair.expiries() {
            self.expiries.remove(&(end, peer));
        }
        change(pair);
        self.expiries.extend(pair.expiries().map(|end| (end, peer)));
    }

    /// Returns both statements for sending to the peer.
    pub(crate) fn sync(&self, peer: NodeId) -> TrustSync {
        let bytes = |s: Option<&SignedStatement>| s.map(|s| s.bytes().to_vec());
        let pair = self.pairs.get(&peer);
        TrustSync {
            mine: bytes(pair.and_then(|p| p.ours.as_ref())),
            yours: bytes(pair.and_then(|p| p.theirs.as_ref())),
        }
    }

    /// Compares the peer's statements with ours, updating only the confirmation flag.
    pub(crate) fn learn(
        &mut self,
        now: Now,
        me: NodeId,
        peer: NodeId,
        sync: &TrustSync,
        floors: &Floors,
    ) -> SyncOutcome {
        let mut synced = SyncOutcome::default();
        let pair = self.pairs.get(&peer).cloned().unwrap_or_default();
        match newer(now, (peer, me), sync.mine.as_deref(), pair.theirs.as_ref()) {
            Ok(Some(s)) if self.is_full_for(now, &pair, &s) => {
                synced.refused.push(StatementRejection::Full)
            }
            Ok(found) => synced.theirs = found,
            Err(refused) => synced.refused.push(refused),
        }
        match newer(now, (me, peer), sync.yours.as_deref(), pair.ours.as_ref()) {
            // A reset gives no more than having no statement, so the floor does not apply to it.
            Ok(Some(s)) if is_consent(&s) && !is_reset(&s) && floors.above(&s).is_some() => {
                synced.void = Some(s);
            }
            Ok(found) => synced.restored = found,
            Err(refused) => synced.refused.push(refused),
        }
        if let Some(pair) = self.pairs.get_mut(&peer) {
            let shown = sync.yours.as_deref();
            pair.confirmed |=
                pair.ours.is_some() && shown == pair.ours.as_ref().map(SignedStatement::bytes);
        }
        synced
    }

    /// Returns whether a new request would exceed the limit. Existing requests have priority.
    fn is_full_for(&self, now: Now, pair: &Pair, statement: &SignedStatement) -> bool {
        let asks = derive_signed(now, pair.ours.as_ref(), Some(statement)) == TrustState::Pending;
        if !asks || pair.state(now) == TrustState::Pending {
            return false;
        }
        self.pairs.values().filter(|p| p.state(now) == TrustState::Pending).count() >= PENDING_MAX
    }

    /// Lists the ends of consents that are later than `time`, in order.
    pub(crate) fn expiries_after(&self, time: Wall) -> impl Iterator<Item = (Wall, NodeId)> {
        self.expiries.range((Wall(time.0.saturating_add(1)), NodeId([0; 32]))..).copied()
    }
}

/// Returns whether our statement still has to be delivered.
pub(crate) fn is_undelivered(now: Now, pair: &Pair) -> bool {
    let fresh = |s: &SignedStatement| now.wall.since(s.issued) < DELIVERY_MAX;
    !pair.confirmed && pair.ours.as_ref().is_some_and(fresh)
}

/// Returns whether the statement was signed while our clock was ahead.
pub(crate) fn is_misdated(now: Now, statement: &Statement) -> bool {
    statement.issued.since(now.wall) > CLOCK_BACK_MAX
}

/// Orders statements by rank, then by the more restrictive kind, then by bytes.
pub(crate) fn outranks(new: &SignedStatement, old: &SignedStatement) -> bool {
    (new.rank(), new.kind, new.bytes()) > (old.rank(), old.kind, old.bytes())
}

/// Verifies a received statement and returns it if it supersedes the stored one.
fn newer(
    now: Now,
    (from, to): (NodeId, NodeId),
    shown: Option<&[u8]>,
    held: Option<&SignedStatement>,
) -> Result<Option<SignedStatement>, StatementRejection> {
    let Some(bytes) = shown else { return Ok(None) };
    if held.is_some_and(|held| held.bytes() == bytes) {
        return Ok(None);
    }
    let invalid = |e: StatementError| StatementRejection::Invalid(e.to_string());
    let statement = match UnverifiedStatement::parse(bytes).map_err(invalid)?.verify(now) {
        Ok(statement) => statement,
        Err(StatementError::FromTheFuture { issued, now }) => {
            let ms = i64::try_from(issued.since(now).as_millis()).unwrap_or(i64::MAX);
            return Err(StatementRejection::Clock(-ms));
        }
        Err(e) => return Err(invalid(e)),
    };
    if statement.from.node_id() != from || statement.to != to {
        return Err(StatementRejection::Invalid(
            "the statement concerns another pair of identities".into(),
        ));
    }
    // Each side must exceed the other's sequence. The bound grows, so a thief cannot use it up.
    if statement.sequence.0 >= SEQUENCE_MAX.min(SEQUENCE_MAX / 2 + now.wall.0) {
        return Err(StatementRejection::Invalid("the sequence number is out of range".into()));
    }
    Ok(held.is_none_or(|held| outranks(&statement, held)).then_some(statement))
}
