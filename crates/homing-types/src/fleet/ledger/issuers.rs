//! Issuer rules, and the confirmations of the workloads that they admit.
//!
//! A rule belongs to an invitation whose secret nobody has. Closing or revoking that invitation,
//! or dismissing its delegate, therefore acts on the rule and its members as on any others.

use std::collections::BTreeMap;

use super::Ledger;
use crate::fleet::invitation::Reissue;
use crate::fleet::{Body, FleetError, Invitation, Issuer, Notice};
use crate::{IdentityKey, PublicKey, Wall};

fn issuer_in(notice: &Notice) -> Option<&Issuer> {
    if let Body::Issuer(issuer) = notice.body() { Some(issuer) } else { None }
}

impl Ledger {
    /// Signs and adds a rule with its invitation.
    ///
    /// # Errors
    /// Fails without a change if the key has no authority, a limit is exceeded or the ledger is full.
    pub fn trust_issuer(
        &mut self,
        now: Wall,
        key: &IdentityKey,
        mut invitation: Invitation,
        issuer: Issuer,
    ) -> Result<(), FleetError> {
        // Compaction never drops an invitation that has the form of an extension.
        let delegate = Some(key.public()).filter(|key| self.is_or_was_delegate(key));
        invitation.reissue = Some(Reissue { at: now, delegate, personal: None });
        let issuer = Issuer { invitation: invitation.key, ..issuer };
        let mut next = self.clone();
        next.sign(now, key, Body::Invitation(invitation))?;
        next.sign(now, key, Body::Issuer(issuer))?;
        *self = next;
        Ok(())
    }

    /// Lists the latest rule of each invitation, including closed and revoked ones.
    pub fn issuers(&self) -> impl Iterator<Item = &Issuer> + use<'_> {
        let mut notices: Vec<_> = self.issuer_notices().collect();
        notices
            .retain(|(notice, issuer)| self.may_set_issuer(&notice.signer(), &issuer.invitation));
        notices.sort_by_key(|(notice, _)| notice.order());
        let latest = notices.into_iter().map(|(_, issuer)| (issuer.invitation, issuer));
        latest.collect::<BTreeMap<_, _>>().into_values()
    }

    /// Returns the rule of an invitation.
    #[must_use]
    pub fn issuer(&self, invitation: &PublicKey) -> Option<&Issuer> {
        self.issuers().find(|issuer| issuer.invitation == *invitation)
    }

    /// Returns whether a rule by this signer counts. A delegate cannot attach one to another key's
    /// invitation, where it would outlast the delegate's dismissal.
    #[must_use]
    pub fn may_set_issuer(&self, signer: &PublicKey, invitation: &PublicKey) -> bool {
        self.invitation(invitation).is_some_and(|notice| {
            !self.is_or_was_delegate(signer) || notice.inviter() == Some(*signer)
        })
    }

    /// Returns whether a key may confirm the members of an invitation.
    #[must_use]
    pub fn may_admit(&self, key: &PublicKey, invitation: &Invitation) -> bool {
        *key == self.root || self.delegate_may_confirm(key, invitation)
    }

    /// Signs the first confirmation of a workload whose token the caller has verified.
    ///
    /// # Errors
    /// Fails if the invitation has ended, the member is removed, or the key may not confirm it.
    pub fn admit(
        &self,
        now: Wall,
        key: &IdentityKey,
        invitation: &Notice,
        member: PublicKey,
        ephemeral: bool,
    ) -> Result<Notice, FleetError> {
        self.check_standing(member.node_id(), invitation)?;
        let limits = invitation.as_invitation()?;
        if limits.expires <= now {
            return Err(FleetError::InvitationExpired { at: limits.expires });
        }
        let ephemeral = ephemeral || limits.ephemeral == Some(true);
        let mut copy = self.personal_copy(now, invitation, member, ephemeral)?;
        copy.make_lasting(now, ephemeral);
        self.sign_copy(key, invitation.issued(), copy)
    }

    /// Returns whether a later notice replaces this rule, whatever else the ledger holds.
    pub(super) fn has_later_issuer(&self, notice: &Notice, invitation: &PublicKey) -> bool {
        self.issuer_notices().any(|(other, issuer)| {
            issuer.invitation == *invitation
                && other.order() > notice.order()
                && (other.signer() == notice.signer() || !self.is_or_was_delegate(&other.signer()))
        })
    }

    fn issuer_notices(&self) -> impl Iterator<Item = (&Notice, &Issuer)> {
        self.notices.values().filter_map(|notice| Some((notice, issuer_in(notice)?)))
    }

    fn is_or_was_delegate(&self, key: &PublicKey) -> bool {
        self.delegates.contains_key(key) || self.retired.contains_key(key)
    }
}
