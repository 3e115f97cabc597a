//! Sizes the relays of a fleet, by the rule in `docs/guides/planning.md`.

use serde::Serialize;

/// The members that one relay should serve. That many take half a core while they are idle.
const SERVED_MAX: usize = 3_200;
/// The members of one fleet, which lists at most 16 relays.
const MEMBERS_MAX: usize = 24_000;

/// The fleets and relays that some number of members needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RelayPlan {
    /// The number of fleets.
    pub fleets: usize,
    /// The relays of each fleet, of which one may be down.
    pub relays: usize,
}

impl RelayPlan {
    pub(super) fn of(agents: usize) -> Self {
        let fleets = agents.div_ceil(MEMBERS_MAX).max(1);
        let members = agents.div_ceil(fleets);
        // A member uses two relays, unless only one is left.
        let needed = if members <= SERVED_MAX { 1 } else { (2 * members).div_ceil(SERVED_MAX) };
        Self { fleets, relays: needed + 1 }
    }

    /// Describes the plan as the object of a sentence.
    pub(super) fn phrase(self) -> String {
        match self {
            Self { fleets: 1, relays } => format!("{relays} relays"),
            Self { fleets, relays } => format!("{fleets} fleets with {relays} relays each"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plans_are_those_of_the_guide() {
        let phrases = [1_000, 10_000, 100_000].map(|agents| RelayPlan::of(agents).phrase());
        assert_eq!(phrases, ["2 relays", "8 relays", "5 fleets with 14 relays each"]);
    }
}
