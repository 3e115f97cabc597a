//! The plan of a change to a fleet, a service, a share or a grant.
//!
//! ```text
//! request ──► the operation works out a Plan ──► Plan::goes_ahead(Apply) ──► it makes the change
//!                                                  ├─ dry_run:        returns the plan
//!                                                  ├─ another basis:  stale_sequence
//!                                                  └─ undoes a change without force:  would_undo
//! ```
//! The command line, the SDKs and the console check nothing themselves. They pass on what their user
//! has chosen as [`Apply`], and show the plan in the result.

use std::ops::Not;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::documents::{
    Done, Exposed, ExtendedInvitation, FleetChange, FleetOffer, Invited, JoinedFleet, NewShare,
    Shares, TrustChange,
};
use crate::references::Reference;
use crate::schema::{Schema, described};
use crate::{ApiError, Code, words};

/// The reasons that a refusal spells out. The plan has all of them.
const REASONS_MAX: usize = 5;

/// Whether and how a change is carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Apply {
    /// Whether only to work out the change. The result's `plan` says what it would do.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
    /// The `basis` of a plan that was reviewed. If the state has moved on since, the change fails
    /// with `stale_sequence`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basis: Option<String>,
    /// Whether to consent to what the plan `undoes` or `deletes`. Otherwise that fails with `would_undo`.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

impl Apply {
    /// Asks only for the plan.
    pub const DRY_RUN: Self = Self { dry_run: true, basis: None, force: false };
    /// Consents to whatever the change undoes.
    pub const FORCE: Self = Self { dry_run: false, basis: None, force: true };
}

/// What a change does. Its lists hold phrases for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Plan {
    /// The schema tag, `homing.plan/v1`.
    pub schema: Schema<Plan>,
    /// Whether anything differs from the present state.
    pub changed: bool,
    /// What changes.
    pub changes: Vec<String>,
    /// Who gains which access.
    pub gains: Vec<String>,
    /// Who loses which access.
    pub losses: Vec<String>,
    /// What is in use, and is cut off or deleted.
    pub cuts: Vec<String>,
    /// The earlier changes that it takes back, which needs `force`.
    pub undoes: Vec<String>,
    /// The data of which it may delete the last copy, which needs `force` too.
    #[serde(default)]
    pub deletes: Vec<String>,
    /// Likely mistakes and side effects.
    pub warnings: Vec<String>,
    /// Limits of the change's effect.
    pub notes: Vec<String>,
    /// Whether it does more than a person may expect, so that one should be asked if there is one.
    pub needs_review: bool,
    /// Identifies the state that the plan rests on.
    pub basis: String,
}

impl Plan {
    /// Starts a plan that changes nothing, and rests on `state`.
    #[must_use]
    pub fn on(state: &impl Serialize) -> Self {
        Self { basis: basis_of(state), ..Self::default() }
    }

    /// Adds a change.
    pub fn change(&mut self, what: impl Into<String>) {
        self.changed = true;
        self.changes.push(what.into());
    }

    /// Records a change that only carrying it out has shown, such as the end of a lost restriction.
    pub fn note_unforeseen(&mut self, has_changed: bool, what: &str) {
        if has_changed && !self.changed {
            self.change(what);
        }
    }

    /// Adds another plan, for a command that makes several changes.
    pub fn include(&mut self, other: Self) {
        self.changed |= other.changed;
        self.needs_review |= other.needs_review;
        self.basis = basis_of(&[&self.basis, &other.basis]);
        self.changes.extend(other.changes);
        self.gains.extend(other.gains);
        self.losses.extend(other.losses);
        self.cuts.extend(other.cuts);
        self.undoes.extend(other.undoes);
        self.deletes.extend(other.deletes);
        self.warnings.extend(other.warnings);
        self.notes.extend(other.notes);
    }

    /// Lists what is cut or undone, and the warnings, for a place that has only one list.
    #[must_use]
    pub fn cautions(&self) -> Vec<String> {
        [&self.cuts[..], &self.undoes, &self.deletes, &self.warnings].concat()
    }

    /// Decides whether the operation goes on, which it does unless this is a dry run.
    ///
    /// # Errors
    /// `stale_sequence` if the state has moved on, and `would_undo` if consent is missing.
    pub fn goes_ahead(&self, apply: &Apply) -> Result<bool, ApiError> {
        // A request that is repeated finds its own result in place of the basis that it names.
        if apply.dry_run || !self.changed {
            return Ok(!apply.dry_run);
        }

        if apply.basis.as_ref().is_some_and(|reviewed| *reviewed != self.basis) {
            let message = "something was changed while you were reviewing it";
            return Err(ApiError::new(Code::StaleSequence, message)
                .why(format!("nothing was done; it would now {}", listed(&self.changes)))
                .hint("review the present state, then try again"));
        }

        if !self.undoes.is_empty() && !apply.force {
            return Err(ApiError::new(Code::WouldUndo, "this would undo an earlier change")
                .why(listed(&self.undoes))
                .hint("start from the present state; or consent with --yes (in the API: force)"));
        }
        if !self.deletes.is_empty() && !apply.force {
            return Err(ApiError::new(
                Code::WouldUndo,
                "this may delete the last copy of some data",
            )
            .why(listed(&self.deletes))
            .hint("fetch what you still need; then consent with --yes (in the API: force)"));
        }
        Ok(true)
    }
}

/// Returns the fingerprint of a state.
#[must_use]
pub fn basis_of(state: &impl Serialize) -> String {
    let digest = Sha256::digest(serde_json::to_vec(state).expect("our types serialise"));
    format!("{:016x}", u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes")))
}

fn listed(phrases: &[String]) -> String {
    words::abridged(phrases.iter().cloned(), REASONS_MAX).join("; ")
}

/// The result of an operation that has a plan.
pub trait Planned {
    /// Returns the plan.
    fn plan(&mut self) -> Option<&mut Plan>;
}

macro_rules! planned {
    ($($result:ty),+) => {
        $(impl Planned for $result {
            fn plan(&mut self) -> Option<&mut Plan> {
                self.plan.as_mut()
            }
        })+
    };
}

planned!(
    Done,
    Exposed,
    FleetChange,
    FleetOffer,
    Invited,
    JoinedFleet,
    NewShare,
    Reference,
    Shares,
    TrustChange
);

impl Planned for ExtendedInvitation {
    fn plan(&mut self) -> Option<&mut Plan> {
        self.change.plan()
    }
}

impl<T: Planned, More> Planned for (T, More) {
    fn plan(&mut self) -> Option<&mut Plan> {
        self.0.plan()
    }
}

described! {
    Plan => "homing.plan/v1",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_goes_ahead_on_its_basis_and_with_consent() {
        let unchanged = Plan::on(&"now");
        let mut harmless = unchanged.clone();
        harmless.change("add a rule");
        let undoing = Plan { undoes: vec!["a hot fix".into()], ..harmless.clone() };
        let reviewed =
            |state, force| Apply { dry_run: false, basis: Some(basis_of(&state)), force };

        let cases = [
            (&harmless, Apply::default(), Ok(true)),
            (&harmless, reviewed("now", false), Ok(true)),
            (&harmless, reviewed("earlier", true), Err(Code::StaleSequence)),
            (&unchanged, reviewed("earlier", false), Ok(true)),
            (&undoing, reviewed("now", false), Err(Code::WouldUndo)),
            (&undoing, Apply::FORCE, Ok(true)),
            (&undoing, Apply::DRY_RUN, Ok(false)),
            (&unchanged, Apply::DRY_RUN, Ok(false)),
        ];
        for (plan, apply, expected) in cases {
            assert_eq!(plan.goes_ahead(&apply).map_err(|error| error.code), expected, "{apply:?}");
        }
    }
}
