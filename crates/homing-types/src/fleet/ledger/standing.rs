//! Decides whether a membership is valid, and whether its member may have its name.

use super::{Ledger, check_date};
use crate::fleet::snapshot::{Mark, Subject};
use crate::fleet::{Body, FleetError, Invitation, Membership, NamePattern, Notice};
use crate::{NodeId, PublicKey, Wall};

impl Ledger {
    /// Checks that a membership is valid now.
    ///
    /// # Errors
    /// Returns the reason; [`FleetError::Uncounted`] means that every other check has passed.
    pub fn check(&self, now: Wall, membership: &Membership) -> Result<(), FleetError> {
        self.check_basis(membership.node_id(), membership.notice())?;
        let expires = membership.invitation().expires;
        if expires <= now {
            // An extension that the member never used may have ended too.
            let at = Some(self.expiry(membership)).filter(|at| *at <= now).unwrap_or(expires);
            return Err(FleetError::InvitationExpired { at });
        }
        if membership.until <= now {
            return Err(FleetError::Expired { at: membership.until });
        }
        check_date(now, membership.from.max(membership.notice().signed()))?;
        if membership.awaits_counter() { Err(FleetError::Uncounted) } else { Ok(()) }
    }

    /// Returns whether the membership is valid, or would be once its member has renewed it.
    #[must_use]
    pub fn can_return(&self, now: Wall, membership: &Membership) -> bool {
        !membership.awaits_counter()
            && self.expiry(membership) > now
            && self.check_standing(membership.node_id(), membership.notice()).is_ok()
    }

    /// Checks both the [standing](Self::check_standing) and the [terms](Self::check_terms) of an
    /// invitation or a confirmation.
    ///
    /// # Errors
    /// Returns the reason.
    pub fn check_basis(&self, member: NodeId, notice: &Notice) -> Result<(), FleetError> {
        self.check_standing(member, notice)?;
        self.check_terms(member, notice)
    }

    /// Checks that a member may use an invitation or a confirmation, whatever the time.
    ///
    /// # Errors
    /// Returns the reason.
    pub fn check_standing(&self, member: NodeId, notice: &Notice) -> Result<(), FleetError> {
        let invitation = notice.as_invitation()?;
        self.check_authority(notice)?;
        if let Some(at) = self.removal_since(member, notice.issued()) {
            return Err(FleetError::Removed { at });
        }
        let counter = invitation.use_limit().map(|limit| limit.counter.node_id());
        if self.is_revoked(&invitation.key)
            || counter.is_some_and(|counter| self.removal_since(counter, notice.issued()).is_some())
        {
            return Err(FleetError::Revoked { invitation: invitation.key });
        }
        if notice.signed() < self.horizon {
            return Err(FleetError::Outdated { before: self.horizon });
        }
        let mut closures = self.closures.get(&invitation.key).into_iter().flatten().peekable();
        let keeps = |notice: &Notice| matches!(notice.body(), Body::Closure(c) if c.keeps(member));
        if invitation.confirmed().is_none() && closures.peek().is_some() && !closures.any(keeps) {
            return Err(FleetError::Closed { invitation: invitation.key });
        }
        Ok(())
    }

    /// Returns the ledger's version of the invitation that an unconfirmed member has used.
    #[must_use]
    pub fn latest_invitation(&self, membership: &Membership) -> Option<&Notice> {
        let used = membership.invitation();
        self.invitation(&used.key)
            .filter(|notice| notice.invitation().is_some_and(|latest| latest.has_limits_of(used)))
    }

    /// Returns the time until which a membership can be renewed, including any extension.
    #[must_use]
    pub fn expiry(&self, membership: &Membership) -> Wall {
        let latest = self.latest_invitation(membership).and_then(Notice::invitation);
        latest.map_or_default(|latest| latest.expires).max(membership.invitation().expires)
    }

    /// Returns when an identity was last removed, unless it has been readmitted since.
    #[must_use]
    pub fn removal(&self, member: NodeId) -> Option<Wall> {
        self.removal_since(member, Wall::default())
    }

    /// Returns when an identity was last removed or readmitted.
    #[must_use]
    pub fn last_decision_on(&self, member: NodeId) -> Option<Wall> {
        let marks = [Mark::Removed, Mark::Excluded, Mark::Readmitted];
        marks.into_iter().filter_map(|mark| self.marked(Subject::new(&member.0, mark))).max()
    }

    /// Returns the removal that bars an identity from an invitation of this date.
    fn removal_since(&self, member: NodeId, issued: Wall) -> Option<Wall> {
        let marked = |mark| self.marked(Subject::new(&member.0, mark));
        let at = marked(Mark::Removed).filter(|at| *at >= issued).max(marked(Mark::Excluded))?;
        (marked(Mark::Readmitted) <= Some(at)).then_some(at)
    }

    /// Returns whether the invitation with this key was revoked.
    #[must_use]
    pub fn is_revoked(&self, invitation: &PublicKey) -> bool {
        self.marked(Subject::new(&invitation.0, Mark::Revoked)).is_some()
    }

    /// Returns whether the invitation with this key was closed to new members.
    #[must_use]
    pub fn is_closed(&self, invitation: &PublicKey) -> bool {
        self.closures.contains_key(invitation)
    }

    /// Checks that no invitation with a closer pattern reserves the member's name.
    ///
    /// # Errors
    /// Returns [`FleetError::NameReserved`]; the membership is still valid, but without its name.
    pub fn check_name(&self, now: Wall, membership: &Membership) -> Result<(), FleetError> {
        let Some(name) = &membership.name else { return Ok(()) };
        let closeness = |invitation: &Invitation| {
            invitation
                .names
                .as_ref()
                .filter(|names| names.matches(name))
                .map(NamePattern::closeness)
        };
        let own = closeness(membership.invitation());
        let reserved = self.reservations.iter().filter_map(Notice::invitation).any(|other| {
            closeness(other) > own
                && (other.expires > now || other.is_lasting())
                && !self.is_revoked(&other.key)
        });
        if reserved { Err(FleetError::NameReserved { name: name.clone() }) } else { Ok(()) }
    }
}
