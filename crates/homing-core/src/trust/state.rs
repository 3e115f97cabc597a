//! Derives the trust state from the two latest statements and the current time.
//!
//! A request with a higher sequence than the other side's refusal reopens the question; a grant
//! never does. Each side signs with a sequence above all those it has seen.

use homing_types::statement::{Deference, SignedStatement};
use homing_types::{Now, Statement, StatementKind};

use crate::io::TrustState;

/// Returns whether the statement is a request or a grant, ignoring expiry.
pub(crate) fn is_consent(statement: &Statement) -> bool {
    matches!(statement.kind, StatementKind::Request | StatementKind::Grant)
}

/// Returns whether no fleet's policy will ever apply to the statement, because its issuer chose
/// that or an older version signed it.
pub(crate) fn is_exception(statement: &SignedStatement) -> bool {
    statement.deference().is_none()
}

/// Returns whether the statement only cancels its issuer's earlier ones.
pub(crate) fn is_reset(statement: &SignedStatement) -> bool {
    statement.deference() == Some(Deference::Reset)
}

/// Works like [`derive()`], except that a reset neither asks for trust nor answers a request.
pub(crate) fn derive_signed(
    now: Now,
    ours: Option<&SignedStatement>,
    theirs: Option<&SignedStatement>,
) -> TrustState {
    let state = derive(now, ours.map(|s| &**s), theirs.map(|s| &**s));
    let is_open = matches!(state, TrustState::Mutual | TrustState::Requested | TrustState::Pending);
    if !is_open || !ours.into_iter().chain(theirs).any(is_reset) {
        return state;
    }
    match ours.zip(theirs) {
        Some((ours, theirs)) if asks_again(now, ours, theirs) => TrustState::Requested,
        Some((ours, theirs)) if asks_again(now, theirs, ours) => TrustState::Pending,
        _ => TrustState::None,
    }
}

/// Returns whether `statement` is an unexpired request that is newer than `answer`.
fn asks_again(now: Now, statement: &Statement, answer: &Statement) -> bool {
    statement.kind == StatementKind::Request
        && statement.consents(now)
        && statement.sequence > answer.sequence
}

pub(crate) fn derive(now: Now, ours: Option<&Statement>, theirs: Option<&Statement>) -> TrustState {
    let (ours, theirs) = match (ours, theirs) {
        (None, None) => return TrustState::None,
        (Some(ours), None) => {
            return one_sided(now, ours, TrustState::Requested, refused_by_us(ours));
        }
        (None, Some(theirs)) => {
            return one_sided(now, theirs, TrustState::Pending, refused_by_peer(theirs));
        }
        (Some(ours), Some(theirs)) => (ours, theirs),
    };
    match (is_consent(ours), is_consent(theirs)) {
        (true, true) => both_consented(now, ours, theirs),
        (false, true) if asks_again(now, theirs, ours) => TrustState::Pending,
        (true, false) if asks_again(now, ours, theirs) => TrustState::Requested,
        (true, false) => refused_by_peer(theirs),
        (false, _) => refused_by_us(ours),
    }
}

fn one_sided(now: Now, statement: &Statement, open: TrustState, refused: TrustState) -> TrustState {
    match is_consent(statement) {
        true if statement.consents(now) => open,
        true => TrustState::None,
        false => refused,
    }
}

fn both_consented(now: Now, ours: &Statement, theirs: &Statement) -> TrustState {
    match (ours.consents(now), theirs.consents(now)) {
        (true, true) => TrustState::Mutual,
        (true, false) if asks_again(now, ours, theirs) => TrustState::Requested,
        (false, true) if asks_again(now, theirs, ours) => TrustState::Pending,
        _ => TrustState::Expired,
    }
}

fn refused_by_us(ours: &Statement) -> TrustState {
    match ours.kind {
        StatementKind::Reject => TrustState::RejectedByUs,
        _ => TrustState::RevokedByUs,
    }
}

fn refused_by_peer(theirs: &Statement) -> TrustState {
    match theirs.kind {
        StatementKind::Reject => TrustState::RejectedByPeer,
        _ => TrustState::RevokedByPeer,
    }
}
