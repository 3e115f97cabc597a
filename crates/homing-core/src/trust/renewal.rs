//! A renewal repeats the old grant. Only its issuer can widen it, by naming what is to change.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::statement::SignedStatement;
use homing_types::{IdentityKey, Now, Scope, StatementKind, Wall};

use super::state::is_consent;
use super::{Pair, Terms};

/// Returns the part of the `old` scope that is asked for, or all of it if no part is. A request
/// without a list of its own asks for whatever it offers, which may be something else.
pub(crate) fn scope(old: Scope, asked: &Scope) -> Scope {
    let Scope::Only(asked) = asked else { return old };
    // A wildcard never covers the console.
    let had = asked.iter().filter(|it| old.covers(it) && !(old == Scope::All && it.is_console()));
    let had: BTreeSet<_> = had.cloned().collect();
    if had.is_empty() { old } else { Scope::Only(had) }
}

/// Returns when a consent of this `length` ends, unless the peer has `asked` for an earlier end.
pub(crate) fn end(now: Now, length: Option<Duration>, asked: Option<Wall>) -> Option<Wall> {
    length.map(|length| now.wall.after(length)).into_iter().chain(asked).min()
}

/// Carries the length of the `old` statement over to one that begins no new period.
pub(super) fn keep_length(
    new: SignedStatement,
    old: Option<&SignedStatement>,
    key: &IdentityKey,
) -> SignedStatement {
    let has_same_end = |old: &SignedStatement| new.expires.is_some() && new.expires == old.expires;
    match old.filter(|old| !is_consent(&new) || has_same_end(old)) {
        Some(old) => new.continuing(old, key),
        None => new,
    }
}

impl Pair {
    /// Returns the terms of a rejection or revocation. They keep those of our last consent, because
    /// the next one starts from them.
    pub(crate) fn refusal(&self, kind: StatementKind) -> Terms {
        let Some(ours) = &self.ours else { return Terms::no(kind) };
        Terms {
            services: super::access::services_of(ours.approved_scope()),
            limits: ours.limits().clone(),
            require: Some(self.required.clone().and_then(Result::ok)),
            ..Terms::no(kind)
        }
    }
}
