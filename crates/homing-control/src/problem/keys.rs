//! The errors that a replaced key or a retired address causes.

use homing_api::{ApiError, Code, HOMING};
use homing_core::io::TrustState;
use homing_core::view::PeerView;
use homing_types::statement::SignedStatement;
use homing_types::{Certificate, Record};

/// Explains that `later` has ended this agent's key.
pub fn replaced(later: &Certificate) -> ApiError {
    let at = later.issued();
    if later.is_retirement() {
        return ApiError::new(Code::Withdrawn, "this agent's address has been retired")
            .why(format!("its root signed that at {at}, which cannot be undone"))
            .hint("start a new agent in another directory: homing up --home ~/.homing-new");
    }
    ApiError::new(Code::KeyReplaced, "this agent's key has been replaced")
        .why(format!("its root issued a later key at {at}, so peers refuse this one"))
        .hint(format!(
            "to run the agent here: {HOMING} key issue --root FILE --renew, then: {HOMING} restart"
        ))
}

/// Explains that a working key's date has not come.
pub fn from_future(message: String) -> ApiError {
    ApiError::new(Code::IdentityInvalid, message)
        .why("that is in the future, and peers refuse the key before then")
        .hint(
            "check this machine's clock and the issuer's; if the issuer's was ahead, remove this \
             identity's file from its issued/ directory and issue another key, with --epoch if a \
             key was ever stolen",
        )
}

pub(crate) fn retired(what: &str) -> ApiError {
    ApiError::new(Code::Withdrawn, format!("{what} has been retired"))
        .why("its owner has ended the address for good")
        .hint("ask its owner for the new address")
}

/// Explains why a peer cannot be called, if that is a retirement or an unconfirmed grant.
pub fn of_peer(what: &str, peer: &PeerView) -> Option<ApiError> {
    if peer.record.as_ref().is_some_and(Record::is_retirement) {
        return Some(retired(what));
    }
    let (why, hint) = if peer.trust.state != TrustState::Expired {
        return None;
    } else if is_unconfirmed(peer.trust.ours.as_ref()) {
        (
            "an earlier key of this agent signed the grant",
            format!("review it: {HOMING} key confirm"),
        )
    } else if is_unconfirmed(peer.trust.theirs.as_ref()) {
        (
            "its key has been replaced since it signed the grant",
            format!("on {what}: homing key confirm"),
        )
    } else {
        return None;
    };
    let message = format!("trust with {what} is waiting to be reinstated");
    Some(ApiError::new(Code::TrustExpired, message).why(why).hint(hint))
}

/// Returns whether there is a statement and it waits for a confirmation.
pub fn is_unconfirmed(statement: Option<&SignedStatement>) -> bool {
    statement.and_then(SignedStatement::unconfirmed).is_some()
}
