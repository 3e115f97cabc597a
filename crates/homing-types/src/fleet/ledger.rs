//! A fleet's valid notices.
//!
//! Ledgers are merged as sets, so any node can pass notices on without being trusted.

mod assignments;
mod compaction;
mod copies;
mod issuers;
mod relays;
mod standing;
mod trusted_relays;

use std::collections::{BTreeMap, BTreeSet};

use super::invitation::Reissue;
use super::limits::{LEDGER_BYTES_MAX, NOTICES_MAX};
use super::policy::Policies;
use super::snapshot::Subject;
use super::{
    Body, FleetError, FleetId, Invitation, InviteLimits, Notice, NoticeId, Party, Policy, Verdict,
};
use crate::limits::CLOCK_SKEW_MAX;
use crate::{IdentityKey, Name, NodeId, PublicKey, Service, Wall};
pub use assignments::Assignment;
pub use compaction::{Losses, Usage};
pub use relays::{RelayEntry, rank_relays};
pub use trusted_relays::{confirmer_keys, confirmer_name};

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
    /// The delegates that have ended, each with the time up to which its confirmations stand.
    retired: BTreeMap<PublicKey, Option<Wall>>,
    kept: BTreeSet<NoticeId>,
    confirmers: BTreeMap<PublicKey, Vec<Name>>,
    inviters: BTreeMap<PublicKey, InviteLimits>,
    /// The removals, readmissions and revocations that are not in a snapshot.
    marks: BTreeMap<Subject, Wall>,
    invitations: BTreeMap<PublicKey, Notice>,
    reservations: Vec<Notice>,
    closures: BTreeMap<PublicKey, Vec<Notice>>,
    snapshots: Vec<Notice>,
    /// The latest statement about each relay, by its host and port.
    relays: BTreeMap<String, RelayEntry>,
    /// Every statement that has listed a relay, oldest first.
    listings: BTreeSet<RelayEntry>,
    /// The date of the latest snapshot.
    compacted: Wall,
    horizon: Wall,
    listed_from: Wall,
    pub(super) policies: Policies,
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
            retired: BTreeMap::new(),
            kept: BTreeSet::new(),
            confirmers: BTreeMap::new(),
            inviters: BTreeMap::new(),
            marks: BTreeMap::new(),
            invitations: BTreeMap::new(),
            reservations: Vec::new(),
            closures: BTreeMap::new(),
            snapshots: Vec::new(),
            relays: BTreeMap::new(),
            listings: BTreeSet::new(),
            compacted: Wall::default(),
            horizon: Wall::default(),
            listed_from: Wall::default(),
            policies: Policies::default(),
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
        Self::from_notices(notices.iter().map(Notice::signed).max().unwrap_or_default(), notices)
    }

    /// Adds the valid notices, in any order, and returns those that are new.
    pub fn merge(&mut self, now: Wall, mut notices: Vec<Notice>) -> Vec<Notice> {
        notices.retain(|notice| !self.contains(notice.id()));
        notices.sort_by_key(Notice::order);
        // A retention that comes with a rotation brings back what the rotation has just dropped.
        let retains = |notice: &Notice| matches!(notice.body(), Body::Retention { .. });
        let may_restore = notices.iter().any(retains) && notices.iter().any(Notice::retires_key);
        let earlier: Vec<_> = self.notices.values().filter(|_| may_restore).cloned().collect();
        notices.retain(|notice| self.insert(now, notice.clone()) == Ok(true));
        if may_restore {
            self.restore_retained(now, earlier);
        }
        notices.retain(|notice| self.contains(notice.id()));
        notices
    }

    fn restore_retained(&mut self, now: Wall, mut earlier: Vec<Notice>) {
        earlier.sort_by_key(Notice::order);
        for notice in earlier {
            // Those that nothing retains are refused again.
            let _ = self.insert(now, notice);
        }
    }

    /// Takes out the selected notices, and those that depend on them. Only a signer may do that,
    /// with notices that no other node has.
    pub fn withdraw(&mut self, is_selected: impl Fn(&Notice) -> bool) {
        self.rebuild(is_selected);
    }

    /// Returns the date for a new notice, which must come after all the others. A rotation from a fast
    /// clock does not count, because nodes would refuse whatever is dated after it.
    fn next_date(&self, now: Wall) -> Wall {
        let is_early_rotation = |notice: &Notice| {
            matches!(notice.body(), Body::Rotation { .. })
                && check_date(now, notice.issued().after(CLOCK_SKEW_MAX / 2)).is_err()
        };
        let dated = self.notices.values().filter(|notice| !is_early_rotation(notice));
        dated.map(|notice| Wall(notice.issued().0.saturating_add(1))).fold(now, Wall::max)
    }

    /// Signs and adds a notice that is dated after all the others.
    ///
    /// # Errors
    /// Fails if the key has no authority, the content is invalid or the ledger is full.
    pub fn sign(&mut self, now: Wall, key: &IdentityKey, body: Body) -> Result<Notice, FleetError> {
        if let Body::Policy { policy, .. } = &body {
            policy.check_for(Some(&self.name))?;
        }
        let notice = Notice::sign(self.next_date(now), key, self.id, self.name.clone(), body)?;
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
        if notice.is_from_the_future(now) {
            return Err(FleetError::FromTheFuture { issued: notice.signed(), now });
        }
        if notice.invitation().is_some_and(|invitation| invitation.confirmed().is_some()) {
            return Err(FleetError::Invalid("a confirmation does not belong in the ledger".into()));
        }

        // The invitations of an invite-only key travel in tokens and memberships alone. So it can
        // neither fill the ledger nor displace another key's invitation.
        if self.inviters.contains_key(&notice.signer()) || self.is_replaced(&notice) {
            return Ok(false);
        }
        if notice.snapshot().is_some() {
            return self.insert_snapshot(notice).map(|()| true);
        }
        if self.policies.is_outdated(&notice) {
            return Ok(false);
        }

        // A signer of version 0.1 makes no snapshots, and relies on this to make room.
        let is_dead =
            |notice: &Notice| notice.invitation().is_some_and(|i| compaction::is_dead(now, i));
        if self.exceeds_eighths(4) && is_dead(&notice) {
            return Ok(false);
        }

        // The last eighth is reserved, so that the fleet's key can always dismiss and revoke.
        let is_routine = matches!(
            notice.body(),
            Body::Invitation(_) | Body::Removal { .. } | Body::Exclusion { .. }
        );
        let eighths = if notice.signer() == self.root && !is_routine { 8 } else { 7 };
        if self.exceeds_eighths(eighths) {
            self.rebuild(is_dead);
        }
        if self.exceeds_eighths(eighths) {
            return Err(FleetError::Full);
        }

        // Retiring a key can void what it has signed, so all notices are then checked again.
        self.index(notice.clone());
        if notice.retires_key() {
            self.rebuild(|_| false);
        } else if compaction::is_repeated(&notice) {
            self.prune_repeated();
        }
        Ok(true)
    }

    fn exceeds_eighths(&self, eighths: usize) -> bool {
        self.notices.len() - self.snapshots.len() >= NOTICES_MAX / 8 * eighths
            || self.bytes >= LEDGER_BYTES_MAX / 8 * eighths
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

    /// Returns whether a notice's signer has the authority for it, or the ledger retains it.
    #[must_use]
    pub fn is_authorized(&self, notice: &Notice) -> bool {
        self.check_authority(notice).is_ok()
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
            Body::Invitation(Invitation {
                reissue: Some(Reissue { delegate: Some(key), .. }),
                ..
            }) if self.retired.contains_key(key) => {
                return Err(FleetError::Unauthorized { signer: *key });
            }
            _ if signer == self.root || self.kept.contains(&notice.id()) => true,
            Body::Invitation(copy) if copy.confirmed().is_some() => {
                self.delegate_may_confirm(&signer, copy)
                    || self.retirement(&signer).is_some_and(|at| notice.signed() <= at)
            }
            Body::Invitation(invitation) if self.inviters.contains_key(&signer) => {
                self.inviters[&signer].check(notice.issued(), invitation).is_ok()
            }
            _ => !notice.changes_authority() && self.may_administer(signer),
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
                self.retired.insert(*key, None);
                self.kept.extend(keep);
            }
            Body::Retirement { key } => {
                // A dismissal wins in either order, so that a theft can be declared later.
                let until = self.retired.entry(*key).or_insert(Some(notice.issued()));
                *until = Some(notice.issued()).min(*until);
            }
            Body::Delegation { key, name } if !self.retired.contains_key(key) => {
                self.delegates.insert(*key, name.clone());
            }
            Body::Confirmer { key, name, tags } if !self.retired.contains_key(key) => {
                self.delegates.insert(*key, name.clone());
                // A list only grows, so the longest is the latest, in whatever order they arrive.
                if self.confirmers.get(key).is_none_or(|held| held.len() <= tags.len()) {
                    self.confirmers.insert(*key, tags.clone());
                }
            }
            Body::Inviter { key, name, limits } if !self.retired.contains_key(key) => {
                self.delegates.insert(*key, name.clone());
                self.inviters.insert(*key, limits.clone());
            }
            Body::Retention { keep } => self.kept.extend(keep),
            Body::Relays { .. } => self.index_relays(&notice),
            Body::Closure(closure) => {
                insert_sorted(self.closures.entry(closure.invitation).or_default(), &notice);
            }
            Body::Snapshot(snapshot) => {
                self.compacted = self.compacted.max(notice.issued());
                self.horizon = self.horizon.max(snapshot.horizon);
                self.listed_from = self.listed_from.max(snapshot.listed_from);
                insert_sorted(&mut self.snapshots, &notice);
            }
            Body::Policy { .. } => {
                for old in self.policies.insert(notice.clone()) {
                    self.notices.remove(&old.id());
                    self.bytes -= old.bytes().len();
                }
            }
            Body::Invitation(invitation) => {
                if invitation.names.is_some() {
                    insert_sorted(&mut self.reservations, &notice);
                }
                let rank = |notice: &Notice| {
                    (notice.invitation().map(|i| (i.is_lasting(), i.expires)), notice.id())
                };
                if self.invitation(&invitation.key).is_none_or(|held| rank(held) < rank(&notice)) {
                    self.invitations.insert(invitation.key, notice.clone());
                }
            }
            _ => {}
        }

        for subject in notice.marks() {
            let at = self.marks.entry(subject).or_default();
            *at = notice.issued().max(*at);
        }

        // Snapshots have a limit of their own, and do not count towards the ledger's size.
        if notice.snapshot().is_none() {
            self.bytes += notice.bytes().len();
        }
        self.notices.insert(notice.id(), notice);
    }

    /// Applies the current policy; without one, everything is denied.
    #[must_use]
    pub fn decide(&self, from: Party<'_>, to: Party<'_>, service: &Service) -> Verdict {
        self.decide_exposed(from, to, service, &[])
    }

    /// Prepares a policy that replaces every policy in this ledger.
    #[must_use]
    pub fn next_policy(&self, policy: Policy) -> Body {
        self.policies.successor(policy)
    }

    /// Prepares a rotation that keeps every notice in this ledger valid.
    #[must_use]
    pub fn rotation(&self, key: PublicKey) -> Body {
        let keep = self.signed_by(self.root).map(Notice::id).collect();
        Body::Rotation { key, generation: self.generation + 1, keep }
    }

    /// Prepares a dismissal that ends the delegate's invitations and rules, and keeps the rest.
    #[must_use]
    pub fn dismissal(&self, key: PublicKey) -> Body {
        let ends = |notice: &Notice| matches!(notice.body(), Body::Invitation(_) | Body::Issuer(_));
        let keep = self.signed_by(key).filter(|notice| !ends(notice));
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
        self.notices().filter(|notice| match notice.body() {
            Body::Retention { .. } => false,
            // A relay's list of tags is signed again whenever it grows, and tokens should not grow.
            Body::Confirmer { key, tags, .. } => {
                self.confirmers.get(key).is_none_or(|latest| latest == tags)
            }
            _ => notice.changes_authority(),
        })
    }

    /// Returns the current policy and its version.
    #[must_use]
    pub fn policy(&self) -> Option<(u32, &Policy)> {
        self.policy_notice()?.policy()
    }

    /// Returns the latest version of an invitation, unless the ledger has forgotten it.
    #[must_use]
    pub fn invitation(&self, key: &PublicKey) -> Option<&Notice> {
        self.invitations.get(key)
    }

    /// Lists the latest version of each invitation, oldest first, including expired and revoked ones.
    pub fn invitations(&self) -> impl Iterator<Item = (&Notice, &Invitation)> {
        let mut notices: Vec<_> = self.invitations.values().collect();
        notices.sort_by_key(|notice| notice.order());
        notices.into_iter().filter_map(|notice| Some((notice, notice.invitation()?)))
    }

    /// Lists the current delegates.
    pub fn delegates(&self) -> impl Iterator<Item = (&PublicKey, &Name)> {
        self.delegates.iter()
    }

    /// Returns whether a key is the fleet's present key or a delegate of any kind.
    #[must_use]
    pub fn accepts_signer(&self, key: PublicKey) -> bool {
        key == self.root || self.delegates.contains_key(&key)
    }

    /// Returns whether a key is the fleet's present key or a delegate without limits.
    #[must_use]
    pub fn may_administer(&self, key: PublicKey) -> bool {
        let is_limited = self.confirmers.contains_key(&key) || self.inviters.contains_key(&key);
        key == self.root || (self.delegates.contains_key(&key) && !is_limited)
    }

    /// Returns whether a key may confirm any members.
    #[must_use]
    pub fn accepts_confirmer(&self, key: PublicKey) -> bool {
        self.accepts_signer(key) && !self.inviters.contains_key(&key)
    }

    /// Returns a delegate's limits, if inviting is all that it can do.
    #[must_use]
    pub fn invite_limits(&self, key: &PublicKey) -> Option<&InviteLimits> {
        self.inviters.get(key)
    }

    /// Returns the tags that a delegate may confirm, if confirming is all that it can do.
    #[must_use]
    pub fn confirmer_tags(&self, key: &PublicKey) -> Option<&[Name]> {
        self.confirmers.get(key).map(Vec::as_slice)
    }

    /// Lists the removed identities with the time of their latest removal, except for those that
    /// only a snapshot remembers.
    pub fn removals(&self) -> impl Iterator<Item = (NodeId, Wall)> {
        let listed = self.notices.values().flat_map(|notice| match notice.body() {
            Body::Removal { members } | Body::Exclusion { members } => &members[..],
            _ => &[],
        });
        let members: BTreeSet<NodeId> = listed.copied().collect();
        members.into_iter().filter_map(|member| Some((member, self.removal(member)?)))
    }
}

/// Keeps a list in the same order at every node.
fn insert_sorted(notices: &mut Vec<Notice>, notice: &Notice) {
    let at = notices.partition_point(|other| other.order() < notice.order());
    notices.insert(at, notice.clone());
}

fn check_date(now: Wall, issued: Wall) -> Result<(), FleetError> {
    if issued > now.after(CLOCK_SKEW_MAX) {
        return Err(FleetError::FromTheFuture { issued, now });
    }
    Ok(())
}
