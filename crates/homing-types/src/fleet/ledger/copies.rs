//! Extensions and confirmations, which are later copies of an invitation.
//!
//! A copy keeps the invitation's key and date, so revocations and removals apply to it unchanged.

use std::collections::BTreeSet;

use super::{Ledger, check_date};
use crate::fleet::closure::Closure;
use crate::fleet::invitation::Reissue;
use crate::fleet::limits::{
    CLOSURE_MEMBERS_MAX, CONFIRMATION_REFRESH, EPHEMERAL_PROBATION, EPHEMERAL_REFRESH,
    RETENTION_IDS_MAX,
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
        self.check_authority(of)?;
        copy.reissue = Some(self.reissue_of(now, of, false));
        let notice = self.sign_copy(key, of.issued(), copy)?;
        self.insert(now, notice.clone())?;
        Ok(notice)
    }

    /// Returns whether a signer should confirm this member now, or confirm it again.
    #[must_use]
    pub fn needs_confirmation(&self, now: Wall, membership: &Membership) -> bool {
        let notice = membership.notice();
        let is_due = match (membership.is_confirmed(), membership.is_ephemeral()) {
            // A retired key may yet turn out stolen.
            (true, _) if self.retirement(&notice.signer()).is_some() => true,
            // A guest's confirmation ends with its invitation, and follows an extension of that.
            (true, _) if !membership.invitation().is_lasting() => {
                let held = membership.invitation();
                let latest = self.invitation(&held.key).and_then(Notice::invitation);
                latest.is_some_and(|latest| latest.is_lasting() || latest.expires > held.expires)
            }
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
            && self.check_terms(membership.node_id(), notice).is_ok()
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
        self.accepts_confirmer(*key)
            && (self.is_trusted_relay(key) || self.confirmer_tags(key).is_none_or(allows))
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
        let copy = self.personal_copy(now, membership.notice(), member, ephemeral)?;
        self.sign_copy(key, membership.notice().issued(), copy)
    }

    /// Prepares a confirmation that lasts as long as the member would have stayed.
    pub(super) fn personal_copy(
        &self,
        now: Wall,
        of: &Notice,
        member: PublicKey,
        ephemeral: bool,
    ) -> Result<Invitation, FleetError> {
        self.check_standing(member.node_id(), of)?;
        let mut copy = of.as_invitation()?.clone();
        if let Some(latest) = self.invitation(&copy.key).and_then(Notice::invitation) {
            copy.lasting = copy.lasting.max(latest.lasting);
            copy.expires = copy.expires.max(latest.expires);
        }
        if copy.is_lasting() {
            copy.make_lasting(now, ephemeral);
        }
        // As its own counter, the member can sign its memberships without the invitation's secret.
        copy.limit = Some(UseLimit { count: 1, counter: member });
        copy.reissue = Some(self.reissue_of(now, of, true));
        Ok(copy)
    }

    pub(super) fn sign_copy(
        &self,
        key: &IdentityKey,
        issued: Wall,
        copy: Invitation,
    ) -> Result<Notice, FleetError> {
        let notice = Notice::sign(issued, key, self.id, self.name.clone(), Body::Invitation(copy))?;
        self.check_authority(&notice).map(|()| notice)
    }

    /// Returns the mark for a copy of `of`, which is signed later and depends on the same delegate.
    fn reissue_of(&self, now: Wall, of: &Notice, personal: bool) -> Reissue {
        let delegate = match of.invitation().and_then(|invitation| invitation.reissue) {
            Some(earlier) => earlier.delegate,
            None => Some(of.signer()).filter(|signer| self.delegates.contains_key(signer)),
        };
        let at = now.max(Wall(of.signed().0.saturating_add(1))).max(self.horizon);
        Reissue { at, delegate, personal: personal.then_some(true) }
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
