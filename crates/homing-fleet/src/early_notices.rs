//! Decides which of the notices from a fast clock still stand.

use homing_types::fleet::{Body, Ledger, Notice};

use crate::clock;

/// Returns whether a notice is dated ahead of this machine's clock.
pub(crate) fn is_early(notice: &Notice) -> bool {
    notice.is_from_the_future(clock::wall())
}

/// Takes out the early notices that the fleet has overruled since they were stored.
pub(crate) fn withdraw_overruled(ledger: &mut Ledger, stored: &Ledger) {
    if !stored.notices().any(is_early) {
        return;
    }
    let [before, after] = [stored, ledger].map(|it| {
        let mut timely = it.clone();
        timely.withdraw(is_early);
        timely
    });
    ledger.withdraw(|notice| is_early(notice) && is_overruled(notice, &before, &after));
}

/// Returns whether a notice removes or readmits members that the fleet has decided on between two
/// states. A restored backup has those, and signing them again would undo the later decision.
pub(crate) fn is_overruled(notice: &Notice, before: &Ledger, after: &Ledger) -> bool {
    let (Body::Exclusion { members } | Body::Readmission { members }) = notice.body() else {
        return false;
    };
    members.iter().all(|id| after.last_decision_on(*id) > before.last_decision_on(*id))
}

/// Returns whether a refused notice is a policy, and the fleet has got that version or a later one.
pub(crate) fn is_overtaken(refused: &Notice, theirs: &Ledger) -> bool {
    let Body::Policy { version, .. } = refused.body() else { return false };
    theirs.policy().is_some_and(|(latest, _)| latest >= *version)
}
