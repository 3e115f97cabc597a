//! Keeps a ledger small without forgetting whom it bars.
//!
//! A notice is dropped because a snapshot repeats its content, never because of its date alone. So
//! all nodes drop the same notices, and one that the snapshot's signer had not seen is not lost.

use std::collections::{BTreeMap, BTreeSet};

use super::Ledger;
use crate::fleet::limits::{
    INVITATIONS_LISTED, LEDGER_BYTES_MAX, NOTICES_MAX, SNAPSHOT_ENTRIES_MAX, SNAPSHOTS_MAX,
};
use crate::fleet::snapshot::{Mark, Snapshot, Subject};
use crate::fleet::{Body, FleetError, Invitation, Notice};
use crate::{IdentityKey, PublicKey, Wall};

/// The size of a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The number of notices, including snapshots.
    pub notices: usize,
    /// Their total size.
    pub bytes: usize,
    /// The removals, readmissions and revocations in snapshots.
    pub folded: usize,
    /// How close the nearest limit is.
    pub percent: usize,
}

/// What a ledger has lost because a signer's notices are no longer authorised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Removed identities that can return.
    pub removals: usize,
    /// Revoked invitations that work again.
    pub revocations: usize,
    /// Closed invitations that are open again.
    pub closures: usize,
    /// Whether the policy is gone or has been replaced by an earlier one.
    pub policy: bool,
    /// Whether a change of the relay list is gone.
    pub relays: bool,
}

impl Losses {
    /// Returns whether nothing is lost.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Ledger {
    /// Returns whether a signer should call [`Ledger::compact`] before it adds notices.
    #[must_use]
    pub fn needs_compaction(&self) -> bool {
        let foldable = self.notices.values().filter(|notice| notice.marks().next().is_some());
        let foldable: usize = foldable.map(|notice| notice.bytes().len()).sum();
        let is_worth_it = foldable >= LEDGER_BYTES_MAX / 64
            || self.invitations.len().saturating_sub(self.reservations.len())
                >= INVITATIONS_LISTED * 5 / 4;
        self.exceeds_eighths(7) || (self.exceeds_eighths(4) && is_worth_it)
    }

    /// Signs and adds the snapshots that replace removals, revocations and dead invitations.
    ///
    /// With a `horizon`, earlier removals and revocations are forgotten. To keep that safe, every
    /// invitation and confirmation that was signed before it becomes void.
    ///
    /// # Errors
    /// Fails without a change if the key has no authority or there is no room for more snapshots.
    pub fn compact(
        &mut self,
        now: Wall,
        key: &IdentityKey,
        horizon: Option<Wall>,
    ) -> Result<Vec<Notice>, FleetError> {
        // Neither the horizon nor `listed_from` ever moves back: what was dropped cannot return.
        let horizon = horizon.unwrap_or_default().min(now).max(self.horizon);
        let listed = self.invitations().filter(|(_, invitation)| can_unlist(now, invitation));
        let dates: Vec<Wall> = listed.map(|(notice, _)| notice.issued()).collect();
        let listed_from = dates.iter().rev().nth(INVITATIONS_LISTED - 1).copied();
        let listed_from = listed_from.unwrap_or_default().max(self.listed_from);

        let is_kept = |(_, at): &(Subject, Wall)| *at >= horizon;
        // The first new snapshot replaces the emptiest one, so that snapshots fill up.
        let emptiest = self.snapshots().min_by_key(|snapshot| snapshot.len());
        let mut part: BTreeMap<_, _> =
            emptiest.into_iter().flat_map(Snapshot::entries).filter(is_kept).collect();
        let mut parts = Vec::new();
        for (subject, at) in self.marks.iter().map(|(s, at)| (*s, *at)).filter(is_kept) {
            if part.len() >= SNAPSHOT_ENTRIES_MAX {
                parts.push(std::mem::take(&mut part));
            }
            let held = part.entry(subject).or_default();
            *held = at.max(*held);
        }

        // A copy takes the new notices, so that a failure leaves this ledger as it was.
        let mut compacted = self.clone();
        let sign = |part| {
            compacted.sign(now, key, Body::Snapshot(Snapshot::new(part, horizon, listed_from)))
        };
        let mut notices: Vec<_> =
            parts.into_iter().chain([part]).map(sign).collect::<Result<_, _>>()?;

        // A node that knows only their older form drops these notices from before a snapshot.
        let rules = self
            .issuers()
            .filter(|issuer| compacted.may_set_issuer(&key.public(), &issuer.invitation));
        let rules: Vec<_> = rules.cloned().map(Body::Issuer).collect();
        for body in self.relay_history().into_iter().chain(rules) {
            match compacted.sign(now, key, body) {
                Ok(notice) => notices.push(notice),
                // The earlier notices then stay in force.
                Err(FleetError::Full) => break,
                Err(error) => return Err(error),
            }
        }

        *self = compacted;
        Ok(notices)
    }

    /// Adds a snapshot and drops what it replaces.
    pub(super) fn insert_snapshot(&mut self, notice: Notice) -> Result<(), FleetError> {
        let mut next = self.clone();
        next.index(notice.clone());
        next.prune(&notice);
        if next.snapshots.len() > SNAPSHOTS_MAX {
            return Err(FleetError::Full);
        }
        *self = next;
        Ok(())
    }

    fn prune(&mut self, added: &Notice) {
        let is_replaced = |notice: &&Notice| match notice.snapshot() {
            // The other snapshots were compared with each other when they were added.
            Some(_) => replaces(added, notice),
            None => self.is_replaced(notice),
        };
        let gone: BTreeSet<_> = self.notices.values().filter(is_replaced).map(Notice::id).collect();
        if !gone.is_empty() {
            self.rebuild(|notice| gone.contains(&notice.id()));
        }
    }

    /// Drops the relay notices and issuer rules that have become unnecessary.
    pub(super) fn prune_repeated(&mut self) {
        let repeated = self.notices.values().filter(|notice| is_repeated(notice));
        let gone: BTreeSet<_> = repeated.filter(|n| self.is_replaced(n)).map(Notice::id).collect();
        if !gone.is_empty() {
            self.rebuild(|notice| gone.contains(&notice.id()));
        }
    }

    /// Returns whether the snapshots make a notice unnecessary.
    pub(super) fn is_replaced(&self, notice: &Notice) -> bool {
        let is_folded =
            |key: &PublicKey| self.folded(Subject::new(&key.0, Mark::Revoked)).is_some();
        match notice.body() {
            Body::Snapshot(_) => self.snapshots.iter().any(|other| replaces(other, notice)),
            Body::Invitation(invitation) => {
                notice.signed() < self.horizon
                    || is_dead(self.compacted, invitation)
                    || (notice.issued() < self.listed_from
                        && can_unlist(self.compacted, invitation))
                    || is_folded(&invitation.key)
            }
            Body::Closure(closure) => {
                let latest = self.invitation(&closure.invitation).and_then(Notice::invitation);
                let expires = latest.map_or_default(|latest| latest.expires);
                closure.expires.max(expires) <= self.compacted || is_folded(&closure.invitation)
            }
            Body::Retention { .. } => notice.issued() < self.horizon,
            Body::Relays { .. } => {
                notice.issued() < self.compacted && self.has_later_relays(notice)
            }
            Body::Issuer(issuer) => {
                notice.issued() < self.horizon
                    || is_folded(&issuer.invitation)
                    || (notice.issued() < self.compacted
                        && self.has_later_issuer(notice, &issuer.invitation))
            }
            Body::Removal { .. }
            | Body::Exclusion { .. }
            | Body::Readmission { .. }
            | Body::Reassignment { .. }
            | Body::Revocation { .. } => {
                let at = notice.issued();
                at < self.horizon
                    || (at < self.compacted
                        && notice.marks().all(|subject| self.folded(subject) >= Some(at)))
            }
            _ => false,
        }
    }

    fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().filter_map(Notice::snapshot)
    }

    fn folded(&self, subject: Subject) -> Option<Wall> {
        self.snapshots().filter_map(|snapshot| snapshot.get(subject)).max()
    }

    /// Returns when the subject last got its mark, from a notice or a snapshot.
    pub(super) fn marked(&self, subject: Subject) -> Option<Wall> {
        self.marks.get(&subject).copied().max(self.folded(subject)).filter(|at| *at >= self.horizon)
    }

    /// Returns whether any member has been renamed or retagged.
    #[must_use]
    pub fn has_assignments(&self) -> bool {
        let folded = self.snapshots().flat_map(Snapshot::entries).map(|(subject, _)| subject);
        self.marks.keys().copied().chain(folded).any(|subject| subject.is(Mark::Reassigned))
    }

    /// Measures the ledger against its limits.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let folded = self.snapshots().map(Snapshot::len).sum();
        let shares = [
            (self.notices.len() - self.snapshots.len(), NOTICES_MAX / 8 * 7),
            (self.bytes, LEDGER_BYTES_MAX / 8 * 7),
            (folded, SNAPSHOTS_MAX * SNAPSHOT_ENTRIES_MAX),
        ];
        Usage {
            notices: self.notices.len(),
            bytes: self.notices.values().map(|notice| notice.bytes().len()).sum(),
            folded,
            percent: shares
                .into_iter()
                .fold(0, |most, (used, max)| most.max(used * 100 / max))
                .min(100),
        }
    }

    /// Lists what a later state of this ledger lacks, although nobody undid it on purpose.
    #[must_use]
    pub fn losses(&self, after: &Self) -> Losses {
        let gone = || self.notices.values().filter(|notice| !after.contains(notice.id()));
        let marks = gone().flat_map(|notice| {
            let folded = notice.snapshot().into_iter().flat_map(Snapshot::entries);
            notice.marks().map(|subject| (subject, notice.issued())).chain(folded)
        });
        let is_lost = |(subject, at): &(Subject, Wall)| {
            let kept = after.marked(*subject);
            // An earlier removal does not stand in for this one if a readmission lies between them.
            let readmitted = after.marked(subject.with(Mark::Readmitted));
            *at >= after.horizon
                && !subject.is(Mark::Readmitted)
                && !subject.is(Mark::Reassigned)
                && (kept.is_none() || (kept < readmitted && readmitted < Some(*at)))
        };
        let lost: BTreeSet<Subject> = marks.filter(is_lost).map(|(subject, _)| subject).collect();
        let revocations = lost.iter().filter(|subject| subject.is(Mark::Revoked)).count();

        let is_reopened = |(key, notices): &(_, &Vec<Notice>)| {
            !after.is_closed(key) && !notices.iter().all(|notice| after.is_replaced(notice))
        };

        let policy = |ledger: &Self| ledger.policy_notice().map(Notice::order);
        Losses {
            removals: lost.len() - revocations,
            revocations,
            closures: self
                .closures
                .iter()
                .map(|(key, all)| (*key, all))
                .filter(is_reopened)
                .count(),
            policy: policy(after) < policy(self),
            relays: self.loses_relays(after),
        }
    }
}

/// Returns whether a compaction signs notices of this kind again.
pub(super) fn is_repeated(notice: &Notice) -> bool {
    matches!(notice.body(), Body::Relays { .. } | Body::Issuer(_))
}

fn replaces(new: &Notice, old: &Notice) -> bool {
    new.order() > old.order()
        && new.snapshot().zip(old.snapshot()).is_some_and(|(a, b)| a.covers(b))
}

/// Returns whether an invitation neither admits anyone nor reserves a name.
pub(super) fn is_dead(now: Wall, invitation: &Invitation) -> bool {
    invitation.expires <= now && !(invitation.is_lasting() && invitation.names.is_some())
}

/// Returns whether members can do without the ledger's copy, because their memberships repeat it.
fn can_unlist(now: Wall, invitation: &Invitation) -> bool {
    invitation.expires <= now || (invitation.reissue.is_none() && invitation.names.is_none())
}
