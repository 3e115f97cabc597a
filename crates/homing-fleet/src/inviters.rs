//! Delegates that can only invite: their keys, their defaults and their refusals.

use std::time::Duration;

use homing_api::documents::InviteRequest;
use homing_api::{ApiError, Code};
use homing_types::fleet::{Invitation, InviteFault, InviteLimits, Ledger};

use crate::clock;
use crate::invitations::{LIFETIME_MAX_S, tags};
use crate::key_limits::describe;
use crate::keyring::Keyring;

/// Limits a key to members whose tags are all `allowed`, and who end within `lifetime_max`.
pub(crate) fn limits(allowed: &[String], lifetime_max: Duration) -> Result<InviteLimits, ApiError> {
    if allowed.is_empty() || !(1..=LIFETIME_MAX_S).contains(&lifetime_max.as_secs()) {
        let message = "a key that only invites needs a tag, and a lifetime from 1s to 3650d";
        return Err(ApiError::new(Code::Usage, message)
            .hint("for example: --invite-only --tag helper --max-lifetime 1h"));
    }
    Ok(InviteLimits::new(tags(allowed)?, lifetime_max))
}

impl Keyring {
    /// Returns the limits of the stored key, if it can only invite.
    pub(crate) fn invite_limits(&self, ledger: &Ledger) -> Option<InviteLimits> {
        ledger.invite_limits(&self.public_key(ledger)?).cloned()
    }
}

/// Gives a request the key's lifetime and its only tag, unless it names others.
pub(crate) fn fill_in(request: &mut InviteRequest, limits: &InviteLimits) {
    if request.window_s.is_none() && !request.never_expires {
        request.lifetime_s.get_or_insert(limits.lifetime_max().as_secs());
    }
    if let ([], [only]) = (&request.tags[..], &limits.tags[..]) {
        request.tags.push(only.to_string());
    }
}

/// Refuses an invitation that every member would refuse, and says how to mend it.
pub(crate) fn check(invitation: &Invitation, limits: &InviteLimits) -> Result<(), ApiError> {
    let hint = match limits.check(clock::wall(), invitation) {
        Ok(()) => return Ok(()),
        Err(InviteFault::Tags) => "pass at least one of those tags to --tag, and no other",
        Err(InviteFault::Names) => "leave out --name; each agent names itself with --hostname",
        Err(_) => "pass at most that time to --expires, or leave the period out",
    };
    Err(ApiError::new(Code::PermissionDenied, "this key cannot sign such an invitation")
        .why(format!("it can only {}, and cannot reserve names", describe(limits)))
        .hint(hint))
}
