//! Searches for members by way of other members, while something needs them and no relay is linked.

use std::collections::BTreeMap;

use homing_base::fleet::FleetId;
use homing_base::{Mono, Name, NodeId, UnverifiedRecord};

use super::IntroductionState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::protocols::fleets;
use crate::agent::state::State;
use crate::deadlines::Deadlines;
use crate::introductions::{Found, Search, Welcome};
use crate::limits::{
    SEARCH_MIN, SEARCH_PAUSE_MAX, SEARCH_PAUSE_MIN, SEARCH_PAUSE_SLOW_MAX, SEARCHES_MAX,
};
use crate::message::{LookupKey, Sought};
use crate::records::cache::Freshness;

type Key = (FleetId, Sought);

/// This agent's own searches.
#[derive(Default)]
pub(super) struct Searches {
    open: BTreeMap<Key, OpenSearch>,
    /// When to repeat or end each.
    pub due: Deadlines<Key>,
}

#[derive(Clone, Copy)]
struct OpenSearch {
    began: Mono,
    /// When there first was a member to ask.
    asked: Option<Mono>,
    ends: Mono,
}

/// Returns whether a search may still bring a way to a member.
pub(crate) fn is_searching(state: &State, peer: NodeId) -> bool {
    let open = &state.introductions.searches.open;
    state.fleets.machine.claims_of(peer).any(|claim| {
        let mut keys =
            claim.name.clone().map(LookupKey::Name).into_iter().chain([LookupKey::NodeId(peer)]);
        keys.any(|key| open.contains_key(&(claim.fleet(), Sought::Member(key))))
    })
}

/// Returns whether the first answers to a search are due, and a command has nobody without them.
pub(crate) fn awaits_answers(state: &State, sought: &Sought) -> bool {
    fleets::without_relay(state).any(|id| {
        let search = state.introductions.searches.open.get(&(id, sought.clone()));
        search.and_then(|it| it.asked).is_some_and(|at| state.now.mono.since(at) < SEARCH_PAUSE_MIN)
            && !is_reached(state, id, sought)
    })
}

fn is_reached(state: &State, id: FleetId, sought: &Sought) -> bool {
    let mut members = state.fleets.machine.matching(state.now, id, sought).into_iter();
    members.any(|member| member == state.me || state.connections.links.carries(member))
}

impl Context<'_, IntroductionState> {
    /// Starts a search in the fleets that have no relay, or makes it last longer.
    pub(super) fn search(&mut self, fleet: Option<&Name>, sought: &Sought, until: Mono) {
        let now = self.now.mono;
        let ends = until.max(now.after(SEARCH_MIN));
        let is_meant = |id: &FleetId| self.fleets.machine.ids(fleet).any(|it| it == *id);
        for id in fleets::without_relay(self).filter(is_meant).collect::<Vec<_>>() {
            let key = (id, sought.clone());
            let open = &mut self.own().searches.open;
            if let Some(search) = open.get_mut(&key) {
                search.ends = search.ends.max(ends);
            } else if open.len() < SEARCHES_MAX {
                open.insert(key.clone(), OpenSearch { began: now, asked: None, ends });
                self.continue_search(key);
            }
        }
    }

    pub(super) fn review_searches(&mut self) {
        let now = self.now.mono;
        for key in self.own().searches.due.take_due(now) {
            self.continue_search(key);
        }
    }

    /// Asks again, ever more rarely, because the members may still be linking with each other.
    fn continue_search(&mut self, key: Key) {
        let Some(mut search) = self.own().searches.open.remove(&key) else { return };
        let now = self.now.mono;
        let (fleet, sought) = key.clone();
        let is_reached = is_reached(self, fleet, &sought);
        // A tag can always have further members.
        let is_over = search.ends <= now || (is_reached && matches!(sought, Sought::Member(_)));
        if is_over || !self.is_active() || fleets::without_relay(self).all(|id| id != fleet) {
            return;
        }
        // A relay's members all move to the next one together. A search would hold them up, because
        // each passes it on and dials its fellows.
        if !fleets::is_changing_relays(self, fleet) {
            if !is_reached && now.since(search.began) >= SEARCH_MIN {
                self.emit(Change::FellowsNeeded);
            }
            let (id, endpoint) = (self.rng().token(), self.settings.main);
            let message = Search { id, fleet, sought, endpoint, path: Vec::new() };
            if self.is_new_search(id) && self.spread(message) {
                search.asked.get_or_insert(now);
            }
        }
        // A search is work for every member, and the others may be as far behind as this one.
        let is_behind =
            search.asked.is_some_and(|at| at < now && overload::is_congested(self, now, at));
        let pause = now.since(search.asked.unwrap_or(now));
        let pause = if is_reached || is_behind {
            pause.clamp(SEARCH_PAUSE_MAX, SEARCH_PAUSE_SLOW_MAX)
        } else {
            pause.clamp(SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX)
        };
        let Searches { open, due } = &mut self.own().searches;
        open.insert(key.clone(), search);
        due.set(key, Some(now.after(pause)));
    }

    /// Takes the addresses that a member has signed for this run.
    pub(super) fn take_answer(&mut self, found: &Found) {
        let now = self.now;
        let is_linked = |peer: NodeId| {
            self.connections.links.carries(peer)
                && self
                    .directory
                    .known
                    .record(peer)
                    .is_some_and(|it| it.bytes() == found.record.as_slice())
        };
        if let Ok(record) = UnverifiedRecord::parse(&found.record)
            && !is_linked(record.claimed_node_id())
            && let Ok(record) = record.verify(now)
            && record.node_id() != self.me
            && self.directory.known.freshness(&record) != Freshness::Older
            && let Some(welcome) = Welcome::verify(&found.welcome, &record, self.settings.main)
            && welcome.candidates.is_within_limits()
        {
            let peer = record.node_id();
            self.emit(Change::record_found(record));
            self.emit(Change::AddressesFound { peer, direct: welcome.candidates.direct });
        }
    }
}
