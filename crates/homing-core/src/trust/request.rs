//! What approving a peer's request would grant. Listings show it and approvals sign it, so the two
//! cannot differ.

use data_encoding::HEXLOWER;
use homing_types::permit::GrantLimits;
use homing_types::statement::SignedStatement;
use homing_types::{Scope, StatementKind};
use sha2::{Digest, Sha256};

use super::access::{open_request, scope_of};
use super::renewal;
use super::state::{is_consent, is_reset};
use crate::io::{RequestView, TrustState};

/// The requester chooses both the terms that are shown and those that replace them, so an ID has to
/// resist collisions.
const ID_BYTES: usize = 16;

/// Returns whether a statement offers something other than what it asks for, or nothing.
pub(crate) fn is_one_way(statement: &SignedStatement) -> bool {
    statement.services.as_ref().is_some_and(Vec::is_empty)
        || (statement.kind == StatementKind::Request
            && statement.requested().is_some_and(|asked| asked != statement.scope()))
}

/// Returns what a statement asks for while trust is not mutual.
pub(crate) fn asked(statement: &SignedStatement) -> Scope {
    let apart = statement.requested().filter(|_| is_one_way(statement));
    apart.unwrap_or_else(|| statement.services.clone().map_or(Scope::All, scope_of))
}

/// Describes the peer's request, if it awaits a decision.
pub(crate) fn pending(
    state: TrustState,
    ours: Option<&SignedStatement>,
    theirs: Option<&SignedStatement>,
) -> Option<RequestView> {
    let theirs = theirs?;
    let mut request = RequestView {
        id: String::new(),
        scope: asked(theirs),
        limits: GrantLimits::new(),
        expires: theirs.expires,
        length: None,
        require: ours.and_then(requirement),
        required_by_peer: requirement(theirs),
    };

    match (state, ours) {
        // The limits and the end of the peer's own grant say nothing about what it asks for.
        (TrustState::Mutual, Some(ours)) => {
            request.scope = open_request(theirs, ours)?;
            request.expires = ours.expires;
        }
        (TrustState::Pending, _) if is_one_way(theirs) => {}
        (TrustState::Pending, _) => request.limits.clone_from(theirs.limits()),
        _ => return None,
    }

    if let Some(old) = ours.filter(|old| state == TrustState::Pending && !is_reset(old)) {
        request.length = old.length();
        // After a refusal, a request that names its services is a new one.
        if is_consent(old) || request.scope == Scope::All {
            request.scope = renewal::scope(old.approved_scope(), &request.scope);
            request.limits.retain(|service, _| request.scope.covers(service));
        }
    }

    // Our earlier limits stay, unless the peer asks for less.
    for (service, earlier) in ours.into_iter().flat_map(SignedStatement::limits) {
        let is_less = request.limits.get(service).is_some_and(|asked| asked.is_within(earlier));
        if request.scope.covers(service) && !is_less {
            request.limits.insert(service.clone(), earlier.clone());
        }
    }

    // `Debug` covers any term that is added later. Should its form change with a new version, an
    // earlier ID only stops matching.
    let terms = format!("{} {state:?} {:?} {request:?}", theirs.from, theirs.deference());
    request.id = HEXLOWER.encode(&Sha256::digest(terms)[..ID_BYTES]);
    Some(request)
}

fn requirement(statement: &SignedStatement) -> Option<String> {
    match statement.requirement() {
        Ok(requirement) => requirement.map(|requirement| requirement.to_string()),
        Err(_) => Some("unsupported".to_owned()),
    }
}
