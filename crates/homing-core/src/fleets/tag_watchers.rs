//! Lists the members with a tag for those who call it, and tells them of every later change.
//!
//! The roster reaches the stand-ins through the same queue.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::fleet::FleetId;
use homing_types::{Mono, Name, NodeId, Now};

use super::Fleets;
use super::directory::Member;
use super::limits::{
    CHANGES_INTERVAL, CHANGES_QUEUED_MAX, LISTED_STOPPED_MAX, PAGE_MEMBERS_MAX, ROSTER_PAGE_MAX,
    STAND_INS_MIN,
};
use super::watches::Watchers;
use super::wire::{Exchange, Listing};

/// The peers that follow tags, and what they have yet to be told.
#[derive(Default)]
pub(super) struct TagWatchers {
    pub watchers: Watchers,
    /// The members that have changed, by watcher and fleet.
    queued: BTreeMap<(NodeId, FleetId, Feed), BTreeSet<NodeId>>,
    next_batch: Mono,
    /// The stand-in that was sent a page last.
    last_served: Option<(NodeId, FleetId)>,
}

/// Why a peer is told of changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feed {
    Tags,
    Roster,
}

impl TagWatchers {
    pub(super) fn queue(&mut self, to: NodeId, id: FleetId, feed: Feed) -> &mut BTreeSet<NodeId> {
        self.queued.entry((to, id, feed)).or_default()
    }

    /// Queues a member for a watcher. What does not fit waits for its renewal.
    pub(super) fn queue_replica(&mut self, watcher: NodeId, id: FleetId, node: NodeId) {
        let changed = self.queue(watcher, id, Feed::Tags);
        if changed.len() < CHANGES_QUEUED_MAX {
            changed.insert(node);
        }
    }

    /// Takes the queues that are served in one batch. The stand-ins take turns, because a page for
    /// each of dozens is more than the queue of relayed packets holds (`bench fleet crowd`).
    fn take_batch(&mut self) -> Vec<((NodeId, FleetId, Feed), BTreeSet<NodeId>)> {
        let rosters = self.queued.keys().filter(|(.., feed)| *feed == Feed::Roster);
        let mut turns: Vec<_> = rosters.map(|(to, id, _)| (*to, *id)).collect();
        turns.sort_by_key(|turn| Some(*turn) <= self.last_served);
        turns.truncate(STAND_INS_MIN);
        self.last_served = turns.last().copied().or(self.last_served);
        let is_served = |(to, id, feed): &(NodeId, FleetId, Feed), _: &mut BTreeSet<NodeId>| {
            *feed == Feed::Tags || turns.contains(&(*to, *id))
        };
        self.queued.extract_if(.., is_served).collect()
    }

    /// Returns when the next changes can be sent, if there are any.
    pub(super) fn deadline(&self) -> Option<Mono> {
        (!self.queued.is_empty()).then_some(self.next_batch)
    }
}

impl Fleets {
    pub(super) fn on_tagged(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        query: u64,
        tag: Name,
        after: NodeId,
    ) {
        if self.turn_away(now, from, id, query) {
            return;
        }
        if self.stands_in_for(now, id, from) {
            if !self.is_catching_up {
                self.send_sample(now, from, id, &tag);
            }
            return;
        }
        let directory = &self.fleets[&id].directory;
        let page = self.listed_with_tag(now, id, &tag, after).take(PAGE_MEMBERS_MAX);
        let listings = page.map(|member| self.current_listing(now, directory, member)).collect();
        self.tag_watchers.watchers.add(from, id, tag);
        self.send(from, id, Exchange::Members(query, listings));
    }

    /// Lists the members with a tag that peers are told of, from the node ID `after` on.
    pub(super) fn listed_with_tag(
        &self,
        now: Now,
        id: FleetId,
        tag: &Name,
        after: NodeId,
    ) -> impl Iterator<Item = &Member> + use<'_> {
        let directory = &self.fleets[&id].directory;
        // Members that have stopped must not crowd out those that run.
        let has_room = directory.tagged(tag, NodeId([0; 32])).nth(LISTED_STOPPED_MAX).is_none();
        directory.tagged(tag, after).filter(move |member| {
            (has_room || member.status.running)
                && (directory.ledger.check(now.wall, &member.membership).is_ok()
                    || directory.has_place(now.wall, member))
        })
    }

    /// Queues a member for the watchers of its tags.
    pub(super) fn queue_change(&mut self, id: FleetId, node: NodeId) {
        let member = self.fleets.get(&id).and_then(|fleet| fleet.directory.member(node));
        let tags = member.into_iter().flat_map(|member| &member.membership.tags);
        let watchers = tags.flat_map(|tag| self.tag_watchers.watchers.of(id, tag));
        for watcher in watchers.filter(|watcher| *watcher != node).collect::<Vec<_>>() {
            self.tag_watchers.queue_replica(watcher, id, node);
        }
    }

    /// Sends each peer at most one message per fleet and feed.
    pub(super) fn send_changes(&mut self, now: Now) {
        if self.tag_watchers.deadline().is_none_or(|at| now.mono < at) {
            return;
        }
        self.tag_watchers.next_batch = now.mono.after(CHANGES_INTERVAL);

        for ((to, id, feed), mut changed) in self.tag_watchers.take_batch() {
            let Some(fleet) = self.fleets.get(&id).filter(|_| self.follows(to, id)) else {
                continue;
            };

            let directory = &fleet.directory;
            let members = std::iter::from_fn(|| changed.pop_first());
            let members = members.filter_map(|node| directory.member(node));
            let exchange = match feed {
                Feed::Tags => {
                    let page = members.take(PAGE_MEMBERS_MAX);
                    Exchange::Changed(
                        page.map(|it| self.current_listing(now, directory, it)).collect(),
                    )
                }
                // It may have been removed or replaced since.
                Feed::Roster if !self.is_stand_in(now, id, to) => continue,
                Feed::Roster => {
                    let page = members.take(ROSTER_PAGE_MAX).map(|it| Listing {
                        seniority: Some(it.seniority),
                        ..self.addressed_listing(now, id, it)
                    });
                    Exchange::Roster(page.collect())
                }
            };

            self.send(to, id, exchange);
            // What has not fitted on the page waits for the next batch.
            if !changed.is_empty() {
                self.tag_watchers.queued.insert((to, id, feed), changed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use homing_types::IdentityKey;

    use super::*;

    #[test]
    fn many_stand_ins_get_their_pages_in_turn() {
        let id = FleetId(IdentityKey::from_seed([1; 32]).public());
        let mut watchers = TagWatchers::default();
        let served = [0, 1, 2].map(|_| {
            for n in 0..7 {
                watchers.queue(NodeId([n; 32]), id, Feed::Roster).insert(NodeId([9; 32]));
            }
            Vec::from_iter(watchers.take_batch().into_iter().map(|((to, ..), _)| to.0[0]))
        });
        assert_eq!(served, [[0, 1, 2, 3, 4], [0, 1, 2, 5, 6], [0, 3, 4, 5, 6]]);
    }
}
