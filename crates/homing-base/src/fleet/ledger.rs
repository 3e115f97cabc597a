//! A fleet's valid notices, and the checks that depend on them.
//!
//! Ledgers are merged as sets, so any node can pass notices on without being trusted.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::{LEDGER_BYTES_MAX, NOTICES_MAX};
use super::{
    Body, FleetError, FleetId, Invitation, Membership, NamePattern, Notice, NoticeId, Party,
    Policy, Reason, Verdict,
};
use crate::limits::CLOCK_SKEW_MAX;
use crate::{IdentityKey, Name, NodeId, PublicKey, Service, Wall};

/// The valid notices of one fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    id: FleetId,
    name: Name,
    notices: BTreeMap<NoticeId, Notice>,
    // The remaining fields are indexes over `notices`.
    bytes: usize,
    root: PublicKey,
    generation: u32,
    delegates: BTreeMap<PublicKey, Name>,
    retired: BTreeSet<PublicKey>,
    kept: BTreeSet<NoticeId>,
    revoked: BTreeSet<PublicKey>,
    removed: BTreeMap<NodeId, Wall>,
    reservations: Vec<Notice>,
    policy: Option<Notice>,
}

impl Ledger {
    /// Creates an empty ledger. The name in its first notice replaces `name`.
    #[must_use]
    pub fn new(id: FleetId, name: Name) -> Self {
        Self {
            id,
            name,
            notices: BTreeMap::new(),
            bytes: 0,
            root: id.0,
            generation: 0,
            delegates: BTreeMap::new(),
            retired: BTreeSet::new(),
            kept: BTreeSet::new(),
            revoked: BTreeSet::new(),
            removed: BTreeMap::new(),
            reservations: Vec::new(),
            policy: None,
        }
    }

    /// Builds the ledger of the first notice's fleet, skipping invalid notices.
    ///
    /// # Errors
    /// Fails if no notice is valid.
    pub fn from_notices(now: Wall, notices: Vec<Notice>) -> Result<Self, FleetError> {
        let first = notices.first().cloned();
        let first = first.ok_or_else(|| FleetError::Invalid("no fleet notice was given".into()))?;
        let mut ledger = Self::new(first.fleet(), first.fleet_name().clone());
        if ledger.merge(now, notices).is_empty() {
            ledger.insert(now, first)?;
        }
        Ok(ledger)
    }

    /// Builds a ledger from stored notices, keeping them even if the clock has been set back.
    ///
    /// # Errors
    /// Fails if no notice is valid.
    pub fn restore(notices: Vec<Notice>) -> Result<Self, FleetError> {
        Self::from_notices(notices.iter().map(Notice::issued).max().unwrap_or_default(), notices)
    }

    /// Adds the valid notices, in any order, and returns those that are new.
    pub fn merge(&mut self, now: Wall, mut notices: Vec<Notice>) -> Vec<Notice> {
        notices.sort_by_key(Notice::order);
        notices.retain(|notice| self.insert(now, notice.clone()) == Ok(true));
        notices.retain(|notice| self.contains(notice.id()));
        notices
    }

    /// Signs and adds a notice that is dated after all the others.
    ///
    /// # Errors
    /// Fails if the key has no authority, the content is invalid or the ledger is full.
    pub fn sign(&mut self, now: Wall, key: &IdentityKey, body: Body) -> Result<Notice, FleetError> {
        if let Body::Policy { policy, .. } = &body {
            policy.check()?;
        }
        let after = self.notices.values().map(|notice| Wall(notice.issued().0.saturating_add(1)));
        let notice =
            Notice::sign(after.fold(now, Wall::max), key, self.id, self.name.clone(), body)?;
        self.insert(now, notice.clone())?;
        Ok(notice)
    }

    /// Adds one notice and returns whether the ledger changed.
    ///
    /// # Errors
    /// Fails if the signer has no authority, the date is in the future or the ledger is full.
    pub fn insert(&mut self, now: Wall, notice: Notice) -> Result<bool, FleetError> {
        if self.contains(notice.id()) {
            return Ok(false);
        }
        self.check_authority(&notice)?;
        check_date(now, notice.issued())?;
        let is_policy = matches!(notice.body(), Body::Policy { .. });
        if is_policy && self.policy.as_ref().is_some_and(|held| held.order() > notice.order()) {
            return Ok(false);
        }
        if self.exceeds_eighths(4) && self.obsolete(now)(&notice) {
            return Ok(false);
        }
        // The last eighth is reserved, so that the fleet's key can always dismiss and revoke.
        let is_routine = matches!(notice.body(), Body::Invitation(_) | Body::Removal { .. });
        let eighths = if notice.signer() == self.root && !is_routine { 8 } else { 7 };
        if self.exceeds_eighths(eighths) {
            self.rebuild(self.obsolete(now));
        }
        if self.exceeds_eighths(eighths) {
            return Err(FleetError::Full);
        }
        let retires = matches!(notice.body(), Body::Rotation { .. } | Body::Dismissal { .. });
        self.index(notice);
        if retires {
            self.rebuild(|_| false);
        }
        Ok(true)
    }

    fn exceeds_eighths(&self, eighths: usize) -> bool {
        self.notices.len() >= NOTICES_MAX / 8 * eighths
            || self.bytes >= LEDGER_BYTES_MAX / 8 * eighths
    }

    /// Returns a predicate for expired invitations and removals older than every usable invitation.
    fn obsolete(&self, now: Wall) -> impl Fn(&Notice) -> bool + use<> {
        let usable = self.invitations().filter(|(_, invitation)| self.is_usable(now, invitation));
        let oldest = usable.map(|(notice, _)| notice.issued()).min().unwrap_or_default();
        move |notice| match notice.body() {
            Body::Invitation(invitation) => invitation.expires <= now,
            Body::Removal { .. } => notice.issued() < oldest,
            _ => false,
        }
    }

    fn is_usable(&self, now: Wall, invitation: &Invitation) -> bool {
        invitation.expires > now && !self.is_revoked(&invitation.key)
    }

    /// Drops the selected notices and those whose signer has lost its authority.
    fn rebuild(&mut self, discard: impl Fn(&Notice) -> bool) {
        let old = std::mem::replace(self, Self::new(self.id, self.name.clone()));
        for notice in old.notices().filter(|notice| !discard(notice)) {
            if self.check_authority(notice).is_ok() {
                self.index(notice.clone());
            }
        }
    }

    fn check_authority(&self, notice: &Notice) -> Result<(), FleetError> {
        if notice.fleet() != self.id {
            return Err(FleetError::OtherFleet);
        }
        let signer = notice.signer();
        let allowed = match notice.body() {
            Body::Rotation { generation, .. } => {
                signer == self.root && *generation == self.generation + 1
            }
            _ if signer == self.root || self.kept.contains(&notice.id()) => true,
            _ => !notice.changes_authority() && self.delegates.contains_key(&signer),
        };
        if allowed { Ok(()) } else { Err(FleetError::Unauthorized { signer }) }
    }

    fn index(&mut self, notice: Notice) {
        if self.notices.is_empty() {
            self.name = notice.fleet_name().clone();
        }
        match notice.body() {
            Body::Rotation { key, generation, keep } => {
                (self.root, self.generation) = (*key, *generation);
                self.kept.extend(keep);
            }
            Body::Dismissal { key, keep } => {
                self.retired.insert(*key);
                self.kept.extend(keep);
            }
            Body::Delegation { key, name } if !self.retired.contains(key) => {
                self.delegates.insert(*key, name.clone());
            }
            Body::Revocation { invitation } => {
                self.revoked.insert(*invitation);
            }
            Body::Removal { members } => {
                for member in members {
                    let at = self.removed.entry(*member).or_default();
                    *at = notice.issued().max(*at);
                }
            }
            Body::Policy { .. } => {
                if let Some(old) = self.policy.replace(notice.clone()) {
                    self.notices.remove(&old.id());
                    self.bytes -= old.bytes().len();
                }
            }
            Body::Invitation(Invitation { names: Some(_), .. }) => {
                self.reservations.push(notice.clone())
            }
            Body::Invitation(_) | Body::Delegation { .. } => {}
        }
        self.bytes += notice.bytes().len();
        self.notices.insert(notice.id(), notice);
    }

    /// Checks that a membership is valid now.
    ///
    /// # Errors
    /// Returns the reason; [`FleetError::Uncounted`] means that every other check has passed.
    pub fn check(&self, now: Wall, membership: &Membership) -> Result<(), FleetError> {
        let (notice, invitation) = (membership.notice(), membership.invitation());
        self.check_authority(notice)?;
        let removal = |id| self.removed.get(&id).copied().filter(|at| *at >= notice.issued());
        if let Some(at) = removal(membership.node_id()) {
            return Err(FleetError::Removed { at });
        }
        let counter_removed = invitation.limit.and_then(|limit| removal(limit.counter.node_id()));
        if self.is_revoked(&invitation.key) || counter_removed.is_some() {
            return Err(FleetError::Revoked { invitation: invitation.key });
        }
        if invitation.expires <= now {
            return Err(FleetError::InvitationExpired { at: invitation.expires });
        }
        if membership.until <= now {
            return Err(FleetError::Expired { at: membership.until });
        }
        check_date(now, membership.from.max(notice.issued()))?;
        if membership.awaits_counter() { Err(FleetError::Uncounted) } else { Ok(()) }
    }

    /// Checks that no invitation for other tags reserves the member's name.
    ///
    /// # Errors
    /// Returns [`FleetError::NameReserved`]; the membership is still valid, but without its name.
    pub fn check_name(&self, now: Wall, membership: &Membership) -> Result<(), FleetError> {
        let own = membership.invitation();
        let Some(name) = membership.name.as_ref().filter(|_| own.names.is_none()) else {
            return Ok(());
        };
        let covers = |pattern: &NamePattern| pattern.matches(name);
        let reserved = self.reservations.iter().filter_map(Notice::invitation).any(|other| {
            other.names.as_ref().is_some_and(covers)
                && self.is_usable(now, other)
                && !membership.has_tags(&other.tags)
        });
        if reserved { Err(FleetError::NameReserved { name: name.clone() }) } else { Ok(()) }
    }

    /// Applies the current policy; without one, everything is denied.
    #[must_use]
    pub fn decide(&self, from: Party<'_>, to: Party<'_>, service: &Service) -> Verdict {
        match self.policy() {
            Some((_, policy)) => policy.decide(from, to, service),
            None => Verdict::deny(Reason::NoPolicy),
        }
    }

    /// Prepares a policy with the next version number.
    #[must_use]
    pub fn next_policy(&self, policy: Policy) -> Body {
        let version = self.policy().map_or(1, |(version, _)| version.saturating_add(1));
        Body::Policy { version, policy }
    }

    /// Prepares a rotation that keeps every notice in this ledger valid.
    #[must_use]
    pub fn rotation(&self, key: PublicKey) -> Body {
        let keep = self.signed_by(self.root).map(Notice::id).collect();
        Body::Rotation { key, generation: self.generation + 1, keep }
    }

    /// Prepares a dismissal that ends the delegate's invitations and keeps its other notices.
    #[must_use]
    pub fn dismissal(&self, key: PublicKey) -> Body {
        let keep = self.signed_by(key).filter(|notice| notice.invitation().is_none());
        Body::Dismissal { key, keep: keep.map(Notice::id).collect() }
    }

    fn signed_by(&self, key: PublicKey) -> impl Iterator<Item = &Notice> {
        self.notices.values().filter(move |notice| notice.signer() == key)
    }

    /// Returns the fleet's permanent ID.
    #[must_use]
    pub fn id(&self) -> FleetId {
        self.id
    }

    /// Returns the fleet's name, which is not globally unique.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the fleet's current key.
    #[must_use]
    pub fn root(&self) -> PublicKey {
        self.root
    }

    /// Returns whether the ledger has this notice.
    #[must_use]
    pub fn contains(&self, id: NoticeId) -> bool {
        self.notices.contains_key(&id)
    }

    /// Hashes the sorted IDs of all notices, for comparing two ledgers.
    #[must_use]
    pub fn digest(&self) -> NoticeId {
        NoticeId::of(&self.notices.keys().flat_map(|id| id.0).collect::<Vec<u8>>())
    }

    /// Lists the notices, each after those it depends on.
    pub fn notices(&self) -> impl Iterator<Item = &Notice> {
        let mut notices: Vec<_> = self.notices.values().collect();
        notices.sort_by_key(|notice| notice.order());
        notices.into_iter()
    }

    /// Lists the notices that determine who may sign.
    pub fn authority(&self) -> impl Iterator<Item = &Notice> {
        self.notices().filter(|notice| notice.changes_authority())
    }

    /// Returns the current policy and its version.
    #[must_use]
    pub fn policy(&self) -> Option<(u32, &Policy)> {
        let Body::Policy { version, policy } = self.policy.as_ref()?.body() else { return None };
        Some((*version, policy))
    }

    /// Lists the invitations, oldest first, including expired and revoked ones.
    pub fn invitations(&self) -> impl Iterator<Item = (&Notice, &Invitation)> {
        self.notices().filter_map(|notice| Some((notice, notice.invitation()?)))
    }

    /// Returns whether the invitation with this key was revoked.
    #[must_use]
    pub fn is_revoked(&self, invitation: &PublicKey) -> bool {
        self.revoked.contains(invitation)
    }

    /// Lists the current delegates.
    pub fn delegates(&self) -> impl Iterator<Item = (&PublicKey, &Name)> {
        self.delegates.iter()
    }

    /// Lists the removed identities with the time of their latest removal.
    pub fn removals(&self) -> impl Iterator<Item = (NodeId, Wall)> {
        self.removed.iter().map(|(member, at)| (*member, *at))
    }
}

fn check_date(now: Wall, issued: Wall) -> Result<(), FleetError> {
    if issued > now.after(CLOCK_SKEW_MAX) {
        return Err(FleetError::FromTheFuture { issued, now });
    }
    Ok(())
}
