//! Merges and paces the lookups of members, so that a seed drops none of a burst.

use std::collections::{BTreeMap, VecDeque};

use homing_types::rate::Bucket;
use homing_types::{Mono, Name, Now};

use super::limits::{FINDS, FINDS_RUNNING_MAX};
use super::{Fleets, FleetsOutput, Need};
use crate::io::RequestId;
use crate::limits::COMMANDS_MAX;
use crate::message::LookupKey;

/// The first query ID for lookups, between those of commands and those of tags.
const FIRST_QUERY: u64 = 1 << 62;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lookup {
    pub fleet: Option<Name>,
    pub key: LookupKey,
    pub need: Need,
}

/// The lookups that are queued or running.
pub(super) struct Lookups {
    /// The requests that wait for each.
    requests: BTreeMap<Lookup, Vec<RequestId>>,
    queued: VecDeque<Lookup>,
    running: BTreeMap<RequestId, Lookup>,
    next_query: u64,
    budget: Bucket,
}

impl Lookups {
    pub(super) fn new(now: Mono) -> Self {
        Self {
            requests: BTreeMap::new(),
            queued: VecDeque::new(),
            running: BTreeMap::new(),
            next_query: FIRST_QUERY,
            budget: FINDS.bucket(now),
        }
    }

    /// Returns when a lookup can start, unless another has to end first.
    fn next_turn(&self, now: Mono) -> Option<Mono> {
        (self.running.len() < FINDS_RUNNING_MAX).then(|| now.after(self.budget.delay(now, 1)))
    }

    pub(super) fn deadline(&self, now: Mono) -> Option<Mono> {
        self.next_turn(now).filter(|_| !self.queued.is_empty())
    }

    /// Starts the next lookup if it is its turn, and returns it with the ID of its query.
    pub(super) fn start_next(&mut self, now: Mono) -> Option<(RequestId, Lookup)> {
        if self.deadline(now).is_none() || !self.budget.take(now) {
            return None;
        }
        let lookup = self.queued.pop_front()?;
        self.next_query += 1;
        self.running.insert(RequestId(self.next_query), lookup.clone());
        Some((RequestId(self.next_query), lookup))
    }

    /// Returns whether a query is or was one of these lookups.
    pub(super) fn has_issued(&self, query: RequestId) -> bool {
        (FIRST_QUERY..=self.next_query).contains(&query.0)
    }

    /// Ends a lookup, and returns the requests that have waited for it.
    pub(super) fn finish(&mut self, query: RequestId) -> Vec<RequestId> {
        let lookup = self.running.remove(&query);
        lookup.and_then(|lookup| self.requests.remove(&lookup)).unwrap_or_default()
    }
}

impl Fleets {
    /// Looks up a member in one or all of this agent's fleets; [`FleetsOutput::Found`] follows.
    pub fn find(
        &mut self,
        now: Now,
        request: RequestId,
        fleet: Option<&Name>,
        key: &LookupKey,
        need: Need,
    ) {
        let lookup = Lookup { fleet: fleet.cloned(), key: key.clone(), need };
        let has_turn =
            self.lookups.queued.is_empty() && self.lookups.next_turn(now.mono) == Some(now.mono);
        let Lookups { requests, queued, .. } = &mut self.lookups;
        let is_new = !requests.contains_key(&lookup) && queued.len() < COMMANDS_MAX;
        if is_new {
            requests.insert(lookup.clone(), Vec::new());
            queued.push_back(lookup.clone());
        }
        // A caller that can go on with what it knows does not stand in the queue.
        match requests.get_mut(&lookup).filter(|_| has_turn || need != Need::Refresh) {
            Some(waiting) => waiting.push(request),
            None => self.outputs.push_back(FleetsOutput::Found(request)),
        }
        self.start_lookups(now);
    }
}
