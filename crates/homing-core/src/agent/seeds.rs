//! Chooses the relays whose nodes this agent stays linked to because of its fleets.
//!
//! A member links to one relay of a fleet with a list, and such a relay links to all the others.
//! The relays themselves are chosen in `crate::fleets`, and `dialer` keeps up the links.

use homing_types::{Mono, RelayRef};

use super::dialer::{Purpose, is_reached};
use super::state::State;
use crate::fleets::RelayCandidates;
use crate::fleets::limits::{FLEET_RELAYS_USED, HANDOVER};
use crate::links::redial::Goal;

/// The failed attempts after which a member also links to the next relay.
const FAILURES_MAX: u32 = 2;

/// The relays to link to.
#[derive(Default)]
pub(super) struct Choice {
    pub relays: Vec<(RelayRef, Purpose)>,
    /// Whether some fleet has no link to a chosen relay yet, so that an earlier one must stay.
    pub is_moving: bool,
}

/// The progress of a move to other relays. The earlier ones stay seeds until it is done.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Handover {
    #[default]
    Done,
    /// Some fleet has no link to a chosen relay yet.
    Linking,
    /// The new relays are linked, but may not have heard of all members yet.
    Settling { until: Mono },
}

impl Handover {
    /// Returns the state that follows, given [`Choice::is_moving`].
    pub(super) fn next(self, now: Mono, is_moving: bool) -> Self {
        match self {
            _ if is_moving => Self::Linking,
            Self::Linking => Self::Settling { until: now.after(HANDOVER) },
            Self::Settling { until } if now < until => self,
            Self::Settling { .. } | Self::Done => Self::Done,
        }
    }

    pub(super) fn deadline(self) -> Option<Mono> {
        match self {
            Self::Settling { until } => Some(until),
            Self::Linking | Self::Done => None,
        }
    }
}

/// Returns the configured relays with their current pins, without those that a fleet has given up.
pub(super) fn configured(state: &State, in_use: &[RelayRef]) -> Vec<RelayRef> {
    let kept = state.settings.relays.iter().filter(|it| !is_given_up(state, it, in_use));
    kept.map(|relay| state.fleets.machine.current_relay(relay)).collect()
}

/// A removed relay is left once another one works, so that `--relay` can still rescue a member
/// whose list is outdated. Peers outside the fleet may know no other place to look, and absent
/// members find a fleet that has left the public relays only there.
fn is_given_up(state: &State, relay: &RelayRef, in_use: &[RelayRef]) -> bool {
    if state.settings.own_relay.is_some() || relay.is_among(&state.settings.public_relays) {
        return false;
    }
    let others = state.fleets.machine.relays_in_place_of(relay);
    let can_leave = || {
        let mut peers = state.statements.trust.mutual(state.now);
        others.iter().any(|other| is_linked(state, other))
            && peers.all(|peer| state.access(state.now, peer).is_member())
    };
    !others.is_empty() && (!relay.is_among(in_use) || can_leave())
}

pub(super) fn choose(state: &State, fleets: &[RelayCandidates]) -> Choice {
    let mut choice = Choice::default();
    if let Some(own) = &state.settings.own_relay {
        let joined = fleets.iter().flat_map(|fleet| &fleet.relays).cloned();
        let others = state.fleets.machine.peered_relays(own).into_iter().chain(joined);
        let others = others.filter(|relay| !relay.is_same_relay(own));
        choice.relays.extend(others.map(|relay| (relay, Purpose::Peering)));
        return choice;
    }
    for fleet in fleets {
        let chosen = for_member(state, fleet);
        choice.is_moving |=
            !chosen.is_empty() && !chosen.iter().any(|relay| is_linked(state, relay));
        choice.relays.extend(chosen.into_iter().map(|relay| (relay.clone(), Purpose::Home)));
    }
    choice
}

fn for_member<'a>(state: &State, fleet: &'a RelayCandidates) -> Vec<&'a RelayRef> {
    let in_use = state.instance.relays();
    let is_in_use = |relay: &&RelayRef| in_use.iter().any(|r| r.is_same_relay(relay));
    let with_node = fleet.relays.iter().filter(|it| !it.is_among(&state.settings.public_relays));
    // While no relay is connected, as at the start, a dial need not wait for one.
    let (mut relays, others): (Vec<_>, Vec<_>) = with_node.partition(is_in_use);
    let used = relays.len();
    relays.extend(others);
    let count = if fleet.peered {
        1 + relays.iter().take_while(|relay| is_failing(state, relay)).count()
    } else if used == 0 {
        FLEET_RELAYS_USED
    } else {
        used
    };
    relays.truncate(count);
    relays
}

fn is_linked(state: &State, relay: &RelayRef) -> bool {
    state.dialer.seed_at(relay).is_some_and(|seed| is_reached(state, Goal::Seed(seed.id)))
}

fn is_failing(state: &State, relay: &RelayRef) -> bool {
    let goal = state.dialer.seed_at(relay).map(|seed| Goal::Seed(seed.id));
    let redial = goal.and_then(|goal| state.dialer.goals.get(&goal));
    redial.is_some_and(|redial| redial.failures() >= FAILURES_MAX) && !is_linked(state, relay)
}
