//! Extensions and confirmations, which are later copies of an invitation.
//!
//! A copy keeps the invitation's key and date, so revocations and removals apply to it unchanged.

use std::collections::BTreeSet;

use super::{Ledger, check_date};
use crate::fleet::closure::Closure;
use crate::fleet::invitation::Reissue;
use crate::fleet::limits::{
    CLOSURE_MEMBERS_MAX, CONFIRMATION_REFRESH, EPHEMERAL_CONFIRMATION, EPHEMERAL_PROBATION,
    EPHEMERAL_REFRESH, NEVER, RETENTION_IDS_MAX,
};
use crate::fleet::{Body, FleetError, Invitation, Membership, Notice, NoticeId, UseLimit};
use crate::{IdentityKey, NodeId, PublicKey, Wall};

impl Ledger {
    /// Signs and adds a copy of an invitation that expires later, or whose members stay.
    ///
    /// # Errors
    /// Fails if the invitation was revoked, the key has no authority or the ledger is full.
    pub fn extend(
        &mut self,
        now: Wall,
        key: &IdentityKey,
        of: &Notice,
        expires: Wall,
        lasting: bool,
    ) -> Result<Notice, FleetError> {
        let mut copy = of.as_invitation()?.clone();
        if self.is_revoked(&copy.key) {
            return Err(FleetError::Revoked { invitation: copy.key });
        }
        if copy.confirmed().is_some() {
            return Err(FleetError::Invalid("a confirmation cannot be extended".into()));
        }
        copy.expires = copy.expires.max(expires);
        copy.lasting = copy.lasting.or(lasting.then_some(true));
        let notice = self.reissue(now, key, of, copy, false)?;
        self.insert(now, notice.clone())?;
        Ok(notice)
    }

    /// Returns whether a signer should confirm this member now, or confirm it again.
    #[must_use]
    pub fn needs_confirmation(&self, now: Wall, membership: &Membership) -> bool {
        let notice = membership.notice();
        let is_due = match (membership.is_confirmed(), membership.is_ephemeral()) {
            (true, true) => now.since(notice.signed()) > EPHEMERAL_REFRESH,
            (true, false) => now.since(notice.signed()) > CONFIRMATION_REFRESH,
            (false, is_ephemeral) => self.open_window(now, membership).is_some_and(|expires| {
                let probation = EPHEMERAL_PROBATION.min(expires.since(membership.since) / 4);
                !is_ephemeral || now.since(membership.since) >= probation
            }),
        };
        let has_stopped = membership.is_ephemeral() && membership.until <= now;
        is_due
            && !has_stopped
            && check_date(now, notice.signed().max(self.horizon)).is_ok()
            && self.can_return(now, membership)
    }

    /// Returns the end of the window in which an unconfirmed member can be confirmed.
    fn open_window(&self, now: Wall, membership: &Membership) -> Option<Wall> {
        let latest = self.latest_invitation(membership).and_then(Notice::invitation);
        let versions = latest.into_iter().chain([membership.invitation()]);
        versions.filter(|i| i.is_lasting() && i.expires > now).map(|i| i.expires).max()
    }

    /// Returns whether a key may confirm this member.
    #[must_use]
    pub fn may_confirm(&self, key: &PublicKey, membership: &Membership) -> bool {
        self.may_admit(key, membership.invitation())
    }

    pub(super) fn delegate_may_confirm(&self, key: &PublicKey, invitation: &Invitation) -> bool {
        let allows = |tags: &[_]| invitation.tags.iter().all(|tag| tags.contains(tag));
        self.delegates.contains_key(key) && self.confirmer_tags(key).is_none_or(allows)
    }

    /// Signs a confirmation, which goes to the member and not into the ledger.
    ///
    /// # Errors
    /// Fails if the member needs none, or the key may not confirm it.
    pub fn confirm(
        &self,
        now: Wall,
        key: &IdentityKey,
        membership: &Membership,
    ) -> Result<Notice, FleetError> {
        if !self.needs_confirmation(now, membership) {
            return Err(FleetError::Invalid("the member cannot be confirmed now".into()));
        }
        let (member, ephemeral) = (membership.member, membership.is_ephemeral());
        self.sign_confirmation(now, key, membership.notice(), member, ephemeral)
    }

    pub(super) fn sign_confirmation(
        &self,
        now: Wall,
        key: &IdentityKey,
        of: &Notice,
        member: PublicKey,
        ephemeral: bool,
    ) -> Result<Notice, FleetError> {
        let mut copy = of.as_invitation()?.clone();
        copy.lasting = Some(true);
        // As its own counter, the member can sign its memberships without the invitation's secret.
        copy.limit = Some(UseLimit { count: 1, counter: member });
        copy.expires = NEVER;
        if ephemeral {
            (copy.ephemeral, copy.expires) = (Some(true), now.after(EPHEMERAL_CONFIRMATION));
        }
        let notice = self.reissue(now, key, of, copy, true)?;
        self.check_authority(&notice).map(|()| notice)
    }

    fn reissue(
        &self,
        now: Wall,
        key: &IdentityKey,
        of: &Notice,
        mut copy: Invitation,
        personal: bool,
    ) -> Result<Notice, FleetError> {
        self.check_authority(of)?;
        let delegate = match copy.reissue {
            Some(earlier) => earlier.delegate,
            None => Some(of.signer()).filter(|signer| self.delegates.contains_key(signer)),
        };
        let at = now.max(Wall(of.signed().0.saturating_add(1))).max(self.horizon);
        copy.reissue = Some(Reissue { at, delegate, personal: personal.then_some(true) });
        Notice::sign(of.issued(), key, self.id, self.name.clone(), Body::Invitation(copy))
    }

    /// Prepares the notices that close an invitation to everyone but these members.
    #[must_use]
    pub fn closure(of: &Notice, members: impl Iterator<Item = NodeId>) -> Vec<Body> {
        let Some(invitation) = of.invitation() else { return Vec::new() };
        let members = Vec::from_iter(members.collect::<BTreeSet<_>>());
        let parts =
            members.chunks(CLOSURE_MEMBERS_MAX).chain(members.is_empty().then_some(&[][..]));
        parts.map(|part| Body::Closure(Closure::new(invitation, part))).collect()
    }

    /// Prepares the notices that keep confirmations valid after their signer is replaced.
    #[must_use]
    pub fn retention(&self, ids: impl Iterator<Item = NoticeId>) -> Vec<Body> {
        let new: BTreeSet<_> = ids.filter(|id| !self.kept.contains(id)).collect();
        let new = Vec::from_iter(new);
        new.chunks(RETENTION_IDS_MAX).map(|keep| Body::Retention { keep: keep.to_vec() }).collect()
    }
}
