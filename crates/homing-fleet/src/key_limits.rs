//! Puts into words what a delegate key with limits can do.

use homing_api::{ApiError, words};
use homing_control::problem::fleet as problem;
use homing_types::PublicKey;
use homing_types::fleet::{FleetError, InviteLimits, Ledger};

/// Explains why `key` could not sign, and says what it can do if it has limits.
pub(crate) fn refusal(ledger: &Ledger, key: PublicKey, error: &FleetError) -> ApiError {
    let problem = problem::of_signing(ledger.name(), error);
    let confirms = || ledger.confirmer_tags(&key).map(|_| "confirm members".to_owned());
    let ability = ledger.invite_limits(&key).map(describe).or_else(confirms);
    match (error, ability) {
        (FleetError::Unauthorized { .. }, Some(ability)) if ledger.accepts_signer(key) => problem
            .why(format!("this key can only {ability}"))
            .hint("run this command on the machine with the fleet key"),
        _ => problem,
    }
}

/// Completes the sentence "the key can …".
pub(crate) fn describe(limits: &InviteLimits) -> String {
    let tags: Vec<_> = limits.tags.iter().map(|tag| format!("tag:{tag}")).collect();
    format!("invite {} for up to {}", tags.join(", "), words::duration(limits.lifetime_max()))
}
