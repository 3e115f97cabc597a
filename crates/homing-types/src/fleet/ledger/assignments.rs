//! Confirmations that change a member's terms: its name, its tags, or the key that it depends on.
//!
//! They keep the invitation's key, so revoking that invitation still ends the membership.

use super::Ledger;
use crate::fleet::invitation::Reissue;
use crate::fleet::limits::CREATOR_LIFETIME;
use crate::fleet::snapshot::{Mark, Subject};
use crate::fleet::{ADMIN_TAG, Body, FleetError, Invitation, Membership, Notice};
use crate::limits::CLOCK_SKEW_MAX;
use crate::{IdentityKey, Name, NodeId, Wall};

/// A member's new name or tags. Neither notice has been added to the ledger.
#[derive(Clone, Debug)]
pub struct Assignment {
    /// Goes to the member, which signs its next membership under it.
    pub confirmation: Notice,
    /// Goes into the ledger, and ends the member's earlier terms. The member should have the
    /// confirmation first, or it loses its streams.
    pub reassignment: Notice,
}

impl Ledger {
    /// Gives a member another name, other tags, or both. `basis` is its invitation or its latest
    /// confirmation.
    ///
    /// # Errors
    /// Fails if the member has no standing, a limit is exceeded, or the key may only confirm.
    pub fn assign(
        &self,
        now: Wall,
        key: &IdentityKey,
        membership: &Membership,
        basis: &Notice,
        name: Option<&Name>,
        tags: Option<&[Name]>,
    ) -> Result<Assignment, FleetError> {
        // It must outrank every invitation so far, or an old boot line would undo it.
        let issued = self.next_date(now).max(Wall(basis.signed().0.saturating_add(1)));
        let mut copy =
            self.personal_copy(issued, basis, membership.member, membership.is_ephemeral())?;
        if let Some(name) = name {
            copy.names = name.as_str().parse().ok();
        }
        if let Some(tags) = tags {
            copy.tags = tags.to_vec();
        }
        let body = Body::Reassignment { members: vec![membership.node_id()] };
        let reassignment = Notice::sign(issued, key, self.id, self.name.clone(), body)?;
        self.check_authority(&reassignment)?;
        super::check_date(now, issued)?;
        Ok(Assignment { confirmation: self.sign_copy(key, issued, copy)?, reassignment })
    }

    /// Confirms a member so that it outlasts the dismissal of the delegate that invited it.
    ///
    /// # Errors
    /// Fails if the member has no standing, or the key is not the fleet's.
    pub fn adopt(
        &self,
        now: Wall,
        key: &IdentityKey,
        membership: &Membership,
        basis: &Notice,
    ) -> Result<Notice, FleetError> {
        if key.public() != self.root {
            return Err(FleetError::Unauthorized { signer: key.public() });
        }
        let mut copy =
            self.personal_copy(now, basis, membership.member, membership.is_ephemeral())?;
        copy.reissue = copy.reissue.map(|reissue| Reissue { delegate: None, ..reissue });
        self.sign_copy(key, basis.issued(), copy)
    }

    /// Returns whether a notice is the confirmation of a rename or a retag, or a renewal of that.
    #[must_use]
    pub fn is_assignment(&self, notice: &Notice) -> bool {
        notice.invitation().and_then(Invitation::confirmed).is_some_and(|member| {
            // It reaches the member before its reassignment. Every other copy is signed after its date.
            notice.signed() == notice.issued()
                || self.marked(Subject::new(&member.node_id().0, Mark::Reassigned))
                    == Some(notice.issued())
        })
    }

    /// Returns whether a notice is the invitation that `fleet create` signed for its own agent, or a
    /// confirmation of that. It is the fleet's first, gives only the tag `admin`, and lasts ten years.
    #[must_use]
    pub fn is_creators(&self, notice: &Notice) -> bool {
        let Some(original) = notice.invitation().and_then(|it| self.invitation(&it.key)) else {
            return false;
        };

        // Its end is set a moment before it is signed.
        let has_its_terms = |invitation: &Invitation| {
            matches!(&invitation.tags[..], [tag] if tag.as_str() == ADMIN_TAG)
                && invitation.expires.since(original.issued()) + CLOCK_SKEW_MAX >= CREATOR_LIFETIME
        };
        original.invitation().is_some_and(has_its_terms)
            && self.invitations.values().all(|other| other.issued() >= original.issued())
    }

    /// Returns whether an assignment should move to the invitation of `proof`, which its member has
    /// signed with a later token. Otherwise the end of the earlier invitation would lock it out.
    #[must_use]
    pub fn can_transfer(&self, now: Wall, assignment: &Notice, proof: &Membership) -> bool {
        !proof.awaits_counter() && self.can_transfer_once_counted(now, assignment, proof)
    }

    /// Works like [`Ledger::can_transfer`], but `proof` may still lack its counter's signature.
    #[must_use]
    pub fn can_transfer_once_counted(
        &self,
        now: Wall,
        assignment: &Notice,
        proof: &Membership,
    ) -> bool {
        let Some(held) = assignment.invitation() else { return false };
        let mut dates =
            self.invitation(&held.key).into_iter().chain([assignment]).map(Notice::issued);
        held.confirmed() == Some(proof.member)
            && held.key != proof.invitation().key
            && self.marked(Subject::new(&proof.node_id().0, Mark::Reassigned))
                == Some(assignment.issued())
            && self.check_standing(proof.node_id(), assignment).is_ok()
            && self.expiry(proof) > now
            && self.check_standing(proof.node_id(), proof.notice()).is_ok()
            && dates.all(|date| date < proof.notice().issued())
            && (proof.invitation().is_lasting() || self.expiry(proof) >= held.expires)
    }

    /// Signs a confirmation of the invitation of `proof`, with the name and tags of `assignment`.
    ///
    /// # Errors
    /// Fails unless [`Ledger::can_transfer`] holds and the key may confirm those tags.
    pub fn transfer(
        &self,
        now: Wall,
        key: &IdentityKey,
        assignment: &Notice,
        proof: &Membership,
    ) -> Result<Notice, FleetError> {
        if !self.can_transfer(now, assignment, proof) {
            return Err(FleetError::Invalid(
                "the assignment cannot move to this invitation".into(),
            ));
        }
        let assigned = assignment.as_invitation()?;
        let at = now.max(Wall(assignment.signed().0.saturating_add(1)));
        let mut copy =
            self.personal_copy(at, proof.notice(), proof.member, proof.is_ephemeral())?;
        copy.tags.clone_from(&assigned.tags);
        copy.names.clone_from(&assigned.names);
        self.sign_copy(key, assignment.issued(), copy)
    }

    /// Returns when a member's earlier name and tags were last ended.
    #[must_use]
    pub fn reassigned(&self, member: NodeId) -> Option<Wall> {
        self.marked(Subject::new(&member.0, Mark::Reassigned))
    }

    /// Checks that a member has not been given other terms since this invitation was issued.
    ///
    /// # Errors
    /// Returns [`FleetError::Reassigned`].
    pub fn check_terms(&self, member: NodeId, notice: &Notice) -> Result<(), FleetError> {
        match self.reassigned(member) {
            Some(at) if notice.issued() < at => Err(FleetError::Reassigned { at }),
            _ => Ok(()),
        }
    }
}
