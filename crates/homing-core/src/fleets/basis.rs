//! Decides under which invitation or confirmation this agent is a member.
//!
//! A token only gets a stranger in. Whatever this agent has stored, and whatever the fleet still
//! holds for it, competes with the token on equal terms:
//!
//! 1. What is revoked, closed, replaced or expired is out.
//! 2. A rename or retag wins, because it is about this very member.
//! 3. So does the invitation of the fleet's creator, whose new host joins with the fleet's usual token.
//! 4. The latest invitation wins, because it is the administrator's latest word.
//! 5. Within one invitation, a confirmation wins over the token.
//!
//! A confirmation that loses by the fourth rule is kept. The agent returns to it if the later
//! invitation ends before a signer has confirmed that too.

use std::time::Duration;

use homing_types::fleet::{FleetError, Invitation, Ledger, Membership, NamePattern, Notice, Token};
use homing_types::{Name, NodeId, Wall};

use super::limits::HANDBACK;

/// Everything that this agent could sign its membership under.
#[derive(Clone, Copy, Default)]
pub(super) struct Sources<'a> {
    /// The membership that it has stored.
    pub held: Option<&'a Membership>,
    /// One that the fleet has returned to it.
    pub returned: Option<&'a Membership>,
    /// A confirmation that it has received, and does not use.
    pub confirmation: Option<&'a Notice>,
    /// The token that it has just been given.
    pub token: Option<&'a Token>,
}

/// Returns the best invitation or confirmation that still admits `me`. Among equals, the token goes
/// first, and the returned membership last.
pub(super) fn choose<'a>(
    now: Wall,
    ledger: &'a Ledger,
    me: NodeId,
    sources: Sources<'a>,
) -> Option<&'a Notice> {
    let memberships = sources.returned.into_iter().chain(sources.held);
    let versions =
        memberships.flat_map(|it| ledger.latest_invitation(it).into_iter().chain([it.notice()]));
    let candidates =
        versions.chain(sources.confirmation).chain(sources.token.map(|it| offer(ledger, it)));
    let admitting = candidates.filter(|notice| {
        notice.invitation().is_some_and(|invitation| invitation.expires > now)
            && ledger.check_basis(me, notice).is_ok()
    });
    let has_confirmation = admitting.clone().any(is_confirmation);
    let staying =
        admitting.filter(|it| !has_confirmation || handback(it).is_none_or(|at| now < at));
    staying.max_by_key(|notice| rank(ledger, notice))
}

/// Returns whether a removed member has signed this membership with a token. `validity` is what
/// [`Ledger::check`] says of it.
pub(super) fn is_refused_join(membership: &Membership, validity: &Result<(), FleetError>) -> bool {
    !membership.is_confirmed() && matches!(validity, Err(FleetError::Removed { .. }))
}

/// Returns what a token offers: its confirmation, or the latest version of its invitation.
pub(super) fn offer<'a>(ledger: &'a Ledger, token: &'a Token) -> &'a Notice {
    let latest = ledger.invitation(&token.invitation().key);
    latest.filter(|_| !is_confirmation(token.notice())).unwrap_or(token.notice())
}

/// For whom an invitation or a confirmation was meant. The more personal wins, whatever its date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    AnyHolder,
    Creator,
    Assigned,
}

impl Standing {
    pub(super) fn of(ledger: &Ledger, notice: &Notice) -> Self {
        if ledger.is_assignment(notice) {
            Self::Assigned
        } else if ledger.is_creators(notice) {
            Self::Creator
        } else {
            Self::AnyHolder
        }
    }
}

/// Orders invitations and confirmations; the greatest is the best.
pub(super) fn rank(ledger: &Ledger, notice: &Notice) -> (Standing, Wall, bool, Wall) {
    let standing = Standing::of(ledger, notice);
    match notice.invitation().filter(|_| !is_confirmation(notice)) {
        Some(invitation) => (standing, notice.issued(), false, invitation.expires),
        None => (standing, notice.issued(), true, notice.signed()),
    }
}

/// Returns when a member leaves an invitation for an earlier confirmation. That is a little before
/// its end, so that no stream notices.
pub(super) fn handback(notice: &Notice) -> Option<Wall> {
    let expires = notice.invitation().filter(|_| !is_confirmation(notice))?.ends()?;
    let margin: Duration = HANDBACK.min(expires.since(notice.issued()) / 4);
    Some(Wall(expires.0 - Wall(0).after(margin).0))
}

/// Returns the limits in a member's `pending` confirmation, if the ledger has put them in place of
/// those that it has signed. They apply at once, because the member may never return.
///
/// A rename, a retag or the creator's confirmation also replaces a later token, which a host with
/// only its key uses until it hears from the fleet.
#[must_use]
pub fn replacement<'a>(
    ledger: &Ledger,
    membership: &Membership,
    pending: Option<&'a Notice>,
) -> Option<&'a Invitation> {
    let stands = |notice: &Notice| ledger.check_basis(membership.node_id(), notice).is_ok();
    let outranks = |pending: &Notice| {
        !membership.is_confirmed()
            && pending.issued() < membership.notice().issued()
            && Standing::of(ledger, pending) > Standing::AnyHolder
    };
    pending.filter(|it| (outranks(it) || !stands(membership.notice())) && stands(it))?.invitation()
}

/// Returns the name that a confirmation gives its member, whatever the member calls itself.
#[must_use]
pub fn assigned_name(invitation: &Invitation) -> Option<Name> {
    invitation.confirmed().and(invitation.names.as_ref()).and_then(NamePattern::only_name)
}

fn is_confirmation(notice: &Notice) -> bool {
    notice.invitation().and_then(Invitation::confirmed).is_some()
}

/// Returns whether a membership was signed with a token that had already expired. It has never been
/// valid, and only lets its holder ask the fleet for an extension or for an earlier membership.
#[must_use]
pub fn is_provisional(membership: &Membership) -> bool {
    membership.until.0 == membership.since.0 + 1
}

#[cfg(test)]
mod tests;
