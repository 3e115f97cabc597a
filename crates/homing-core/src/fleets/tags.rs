//! Keeps track of the members with a tag, for an agent that calls any one of them.
//!
//! ```text
//! member ──Tagged──► relay ──Members, page by page──► member
//!        ◄─Changed──       for each join, stop, drain and new record, until Unwatch
//! ```
//! A seed that is not a relay is asked for the whole roster, and announces nothing. `tag_watchers`
//! is the relay's side. A stand-in is asked only if no member is known to run, and sends a sample.

use std::collections::BTreeSet;

use homing_types::fleet::{FleetId, Membership};
use homing_types::{Mono, Name, NodeId, Now};

use super::directory::{Directory, Member};
use super::limits::{
    PAGE_MEMBERS_MAX, REPLICAS_MAX, ROSTER_TIMEOUT, ROUND, STAND_IN_AFTER, TAG_IDLE, TAG_PAGES_MAX,
    TAG_POLL, TAG_RENEWAL, TAGS_MAX,
};
use super::wire::{Exchange, Listing};
use super::{Fleet, Fleets, Status};
use crate::io::Failure;

/// The first query ID for the pages of tags. Commands never count this far.
const FIRST_QUERY: u64 = 1 << 63;

/// One tag that this agent calls.
#[derive(Default)]
pub(super) struct TagWatch {
    /// These are exempt from eviction.
    members: BTreeSet<NodeId>,
    used: Mono,
    /// The seed that was last asked on its current link.
    source: Option<NodeId>,
    asked: Mono,
    /// When to ask again.
    due: Mono,
    paging: Option<Paging>,
    /// Whether a seed has listed the members, or has had its time.
    is_listed: bool,
    /// Whether a seed has really done so.
    is_answered: bool,
    /// Whether a listed member was not valid, which a change of the ledger may cure.
    is_incomplete: bool,
    /// When a stand-in was last asked.
    sampled: Option<Mono>,
    /// Until when a call waits for a stand-in that has not answered yet.
    sample_due: Option<Mono>,
}

/// A list that is being fetched.
#[derive(Default)]
struct Paging {
    query: u64,
    /// The node ID after which the awaited page begins.
    after: Option<NodeId>,
    pages: usize,
    /// The members on its pages, and those that were announced meanwhile.
    seen: BTreeSet<NodeId>,
}

impl TagWatch {
    fn renew_at(&mut self, at: Mono) {
        self.due = self.due.min(at);
    }

    /// Has the watch resumed at the next review. A list that was being fetched starts again.
    pub(super) fn forget_source(&mut self) {
        self.source = None;
        self.paging = None;
    }

    fn knows_running_member(&self, now: Now, directory: &Directory) -> bool {
        let mut members = self.members.iter().filter_map(|node| directory.valid(now.wall, *node));
        members.any(|member| member.status.running)
    }

    /// Adds a member. At the limit, one that runs replaces one that does not.
    fn add(&mut self, directory: &Directory, node: NodeId) {
        let runs = |node: &NodeId| {
            directory.member(*node).is_some_and(|member| member.status.running && !member.left)
        };
        if self.members.len() >= REPLICAS_MAX && !self.members.contains(&node) {
            let stopped = self.members.iter().copied().find(|other| !runs(other));
            let Some(stopped) = stopped.filter(|_| runs(&node)) else { return };
            self.members.remove(&stopped);
        }
        self.members.insert(node);
    }
}

impl Fleet {
    pub(super) fn is_replica(&self, node: NodeId) -> bool {
        self.tags.values().any(|watch| watch.members.contains(&node))
    }

    pub(super) fn replicas_of(&self, tag: &Name) -> impl Iterator<Item = NodeId> + use<'_> {
        self.tags.get(tag).into_iter().flat_map(|watch| watch.members.iter().copied())
    }

    /// Returns whether a call waits for a stand-in to name some members of a tag.
    pub(super) fn awaits_sample(&self, now: Now) -> bool {
        self.tags.values().any(|watch| watch.sample_due.is_some_and(|due| now.mono < due))
    }

    pub(super) fn replica_count(&self) -> usize {
        self.tags.values().map(|watch| watch.members.len()).sum()
    }

    /// Forgets that a seed was asked, because its link has closed or changed.
    pub(super) fn forget_tag_source(&mut self, source: NodeId) {
        for watch in self.tags.values_mut().filter(|watch| watch.source == Some(source)) {
            watch.forget_source();
        }
    }

    /// Asks again for the members that the ledger did not authorise before it changed.
    pub(super) fn complete_tags(&mut self, now: Now) {
        for watch in self.tags.values_mut().filter(|watch| watch.is_incomplete) {
            watch.renew_at(now.mono);
        }
    }

    /// Drops the replicas whose membership has ended.
    pub(super) fn sweep_tags(&mut self, now: Now) {
        for watch in self.tags.values_mut() {
            watch.members.retain(|node| self.directory.placed(now.wall, *node).is_some());
        }
    }
}

impl Fleets {
    /// Starts or continues to follow a tag, and returns whether a seed has listed its members.
    ///
    /// # Errors
    /// Fails if too many tags of the fleet were used in the last few seconds.
    pub fn watch_tag(&mut self, now: Now, id: FleetId, tag: &Name) -> Result<bool, Failure> {
        let Some(fleet) = self.fleets.get(&id) else { return Ok(false) };
        if !fleet.tags.contains_key(tag) {
            self.add_tag(now, id, tag)?;
        }
        let is_polled = !self.has_informed_seed(id);
        let Some(watch) = self.fleet_mut(id).tags.get_mut(tag) else { return Ok(false) };
        watch.used = now.mono;
        if is_polled && watch.paging.is_none() {
            watch.renew_at(watch.asked.after(TAG_POLL));
        }
        let is_listed = watch.is_listed;
        self.review_tag(now, id, tag);
        Ok(is_listed)
    }

    /// Asks a stand-in about a tag unless a member is known to run, and returns whether one is.
    pub(crate) fn sample_tag(&mut self, now: Now, id: FleetId, tag: &Name) -> bool {
        let stand_in = self.linked_stand_in(now, id);
        let can_ask = !self.stands_in(id) && self.stand_ins(now, id).next().is_some();
        let me = self.me;
        let Fleet { directory, tags, .. } = self.fleet_mut(id);
        let Some(watch) = tags.get_mut(tag) else { return false };
        if watch.knows_running_member(now, directory) {
            watch.sample_due = None;
            return true;
        }
        if !can_ask || watch.sampled.is_some_and(|at| now.mono.since(at) < 2 * STAND_IN_AFTER) {
            return false;
        }
        watch.sample_due = Some(now.mono.after(2 * STAND_IN_AFTER));
        if let Some(stand_in) = stand_in {
            watch.sampled = Some(now.mono);
            self.send(stand_in, id, Exchange::Tagged(FIRST_QUERY, tag.clone(), me));
        }
        false
    }

    fn add_tag(&mut self, now: Now, id: FleetId, tag: &Name) -> Result<(), Failure> {
        let tags = &self.fleets[&id].tags;
        if tags.len() >= TAGS_MAX {
            let unused = tags.iter().filter(|(_, watch)| now.mono.since(watch.used) >= TAG_POLL);
            let oldest = unused.min_by_key(|(_, watch)| watch.used).map(|(tag, _)| tag.clone());
            let oldest = oldest.ok_or(Failure::Limit { what: "tags in use", max: TAGS_MAX })?;
            self.remove_tag(id, &oldest);
        }
        let (me, mut watch) = (self.me, TagWatch::default());
        let Fleet { directory, tags, .. } = self.fleet_mut(id);
        for member in directory.tagged(tag, NodeId([0; 32])) {
            let node = member.membership.node_id();
            let has_room = member.status.running || watch.members.len() < REPLICAS_MAX;
            if node != me && has_room && directory.has_place(now.wall, member) {
                watch.add(directory, node);
            }
        }
        tags.insert(tag.clone(), watch);
        Ok(())
    }

    fn remove_tag(&mut self, id: FleetId, tag: &Name) {
        let source = self.fleet_mut(id).tags.remove(tag).and_then(|watch| watch.source);
        self.end_watch_at(source, id, tag);
        // An answer that the shell has kept would no longer be corrected.
        self.replica_log.note_all();
    }

    fn end_watch_at(&mut self, source: Option<NodeId>, id: FleetId, tag: &Name) {
        if let Some(source) = source.filter(|source| self.has_greeted(*source)) {
            self.send(source, id, Exchange::Unwatch(tag.clone()));
        }
    }

    /// Lists the other members with a tag that is being followed, including those that are away.
    pub fn replicas(
        &self,
        now: Now,
        id: FleetId,
        tag: &Name,
    ) -> impl Iterator<Item = (&Membership, &Status)> {
        let members = self.tag_watch(id, tag).into_iter().flat_map(|watch| &watch.members);
        members.filter_map(move |node| self.replica(now, id, tag, *node))
    }

    /// Returns one of those members.
    #[must_use]
    pub fn replica(
        &self,
        now: Now,
        id: FleetId,
        tag: &Name,
        node: NodeId,
    ) -> Option<(&Membership, &Status)> {
        let is_followed = self.tag_watch(id, tag)?.members.contains(&node);
        let directory = &self.fleets[&id].directory;
        let member = directory.placed(now.wall, node)?;
        (is_followed && directory.claim_of(member).tags.contains(tag))
            .then_some((&member.membership, &member.status))
    }

    /// Returns whether a seed still owes pages of the first list of a tag's members.
    #[must_use]
    pub fn is_listing(&self, id: FleetId, tag: &Name) -> bool {
        self.tag_watch(id, tag).is_some_and(|watch| !watch.is_listed && watch.paging.is_some())
    }

    /// Returns the same, even if the seed has had its time. Calls then go to the members that are
    /// known, but having none proves nothing.
    pub(crate) fn lacks_list(&self, id: FleetId, tag: &Name) -> bool {
        self.has_seed(id)
            && self.tag_watch(id, tag).is_some_and(|it| !it.is_answered && it.paging.is_some())
    }

    fn tag_watch(&self, id: FleetId, tag: &Name) -> Option<&TagWatch> {
        self.fleets.get(&id)?.tags.get(tag)
    }

    /// Notes a change to a peer's links or access, in case it is a replica.
    pub fn touch_replica(&mut self, node: NodeId) {
        let may_be_own = |fleet: &Fleet| node == self.me && !fleet.tags.is_empty();
        if self.fleets.values().any(|fleet| fleet.is_replica(node) || may_be_own(fleet)) {
            self.replica_log.note(node);
        }
    }

    /// Notes a change that can affect the access to any replica.
    pub(super) fn touch_replicas(&mut self) {
        if self.fleets.values().any(|fleet| !fleet.tags.is_empty()) {
            self.replica_log.note_all();
        }
    }

    /// Returns whether [`Fleets::replicas`] or the access to one of them may have changed.
    #[must_use]
    pub fn have_replicas_changed(&self) -> bool {
        self.replica_log.announced != self.replica_log.version
    }

    /// Returns the same, and starts to collect changes again.
    pub fn take_replicas_changed(&mut self) -> bool {
        let log = &mut self.replica_log;
        std::mem::replace(&mut log.announced, log.version) != log.version
    }

    /// Returns the current version of the replicas, and those that have changed after an earlier
    /// one. There is no list if any may have.
    #[must_use]
    pub fn changed_replicas(&self, since: Option<u64>) -> (u64, Option<BTreeSet<NodeId>>) {
        (self.replica_log.version, since.and_then(|version| self.replica_log.since(version)))
    }

    /// Notes a member's new status, membership or record, for this agent and for its watchers.
    pub(super) fn note_replica(&mut self, id: FleetId, node: NodeId) {
        self.track_replica(id, node);
        self.queue_change(id, node);
    }

    fn track_replica(&mut self, id: FleetId, node: NodeId) {
        let Some(fleet) = self.fleets.get_mut(&id).filter(|_| node != self.me) else { return };
        let Fleet { directory, tags, .. } = &mut **fleet;
        for tag in directory.member(node).into_iter().flat_map(Member::tags) {
            if let Some(watch) = tags.get_mut(tag) {
                watch.add(directory, node);
                self.replica_log.note(node);
            }
        }
    }

    /// Ends the watches that are not used, and renews those that are due or have lost their seed.
    pub(super) fn review_tags(&mut self, now: Now, id: FleetId) {
        for tag in self.fleets[&id].tags.keys().cloned().collect::<Vec<_>>() {
            if now.mono.since(self.fleets[&id].tags[&tag].used) >= TAG_IDLE {
                self.remove_tag(id, &tag);
            } else {
                self.review_tag(now, id, &tag);
            }
        }
    }

    fn review_tag(&mut self, now: Now, id: FleetId, tag: &Name) {
        let TagWatch { source, due, .. } = self.fleets[&id].tags[tag];

        // A carrier is preferred because it announces changes, and then the seed that was asked
        // last.
        let seeds = self.seeds_of(id);
        let best =
            seeds.max_by_key(|seed| (self.is_carrying_seed(id, *seed), Some(*seed) == source));
        let Some(seed) = best.filter(|seed| Some(*seed) != source || due <= now.mono) else {
            return;
        };

        let fleet = &self.fleets[&id];
        let watch = &fleet.tags[tag];
        let is_new_link = source.is_none() && watch.is_answered;
        // A relay that has just returned would first list every member as stopped, and then report
        // each one's return to every watcher.
        if is_new_link
            && fleet.settles_at.is_some()
            && watch.knows_running_member(now, &fleet.directory)
        {
            return;
        }

        let can_resume = is_new_link && !watch.is_incomplete && self.is_carrying_seed(id, seed);
        self.end_watch_at(source.filter(|source| *source != seed), id, tag);
        let Some(watch) = self.fleet_mut(id).tags.get_mut(tag) else { return };
        watch.is_listed |= watch.paging.is_some() && due <= now.mono;
        watch.source = Some(seed);
        watch.asked = now.mono;
        if can_resume {
            watch.due = now.mono.after(TAG_RENEWAL);
            return self.send_resume(seed, id, tag);
        }

        // Of a list that is late, only the missing page is asked for again.
        let late = watch.paging.take().filter(|_| source == Some(seed));
        watch.is_incomplete &= late.is_some();
        let late = late.unwrap_or_default();
        let after = late.after.unwrap_or(NodeId([0; 32]));
        self.request_page(now, id, tag, late, after);
    }

    fn request_page(&mut self, now: Now, id: FleetId, tag: &Name, last: Paging, after: NodeId) {
        self.tag_queries += 1;
        // The answer to the earlier request for the same page is as good, and comes sooner.
        let is_repeat = last.after == Some(after);
        let query = if is_repeat { last.query } else { FIRST_QUERY + self.tag_queries };
        let pages = last.pages + usize::from(!is_repeat);
        let Some(watch) = self.fleet_mut(id).tags.get_mut(tag) else { return };
        let Some(source) = watch.source else { return };
        watch.paging = Some(Paging { query, after: Some(after), pages, seen: last.seen });
        watch.due = now.mono.after(ROSTER_TIMEOUT);
        let request = if self.is_carrying_seed(id, source) {
            Exchange::Tagged(query, tag.clone(), after)
        } else {
            Exchange::List(query, after)
        };
        self.send(source, id, request);
    }

    /// Returns the tag that an answer belongs to, if it is an awaited page.
    pub(super) fn tag_of_query(&self, from: NodeId, id: FleetId, query: u64) -> Option<Name> {
        let awaited = self.fleets[&id].tags.iter().find(|(_, watch)| {
            watch.source == Some(from) && watch.paging.as_ref().is_some_and(|p| p.query == query)
        });
        awaited.map(|(tag, _)| tag.clone())
    }

    pub(super) fn on_tag_page(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        tag: &Name,
        listings: &[Listing],
    ) {
        let watch = self.fleet_mut(id).tags.get_mut(tag);
        let Some(mut paging) = watch.and_then(|watch| watch.paging.take()) else { return };

        // A seed that is not a relay sends the whole roster, so the tag is checked here.
        let is_informed = self.is_carrying_seed(id, from);
        for listing in listings {
            let has_tag = |membership: Membership| membership.tags.contains(tag);
            if is_informed || self.parse(listing.member, &listing.membership).is_ok_and(has_tag) {
                paging.seen.insert(listing.member);
                self.accept_replica(now, from, id, listing);
            }
        }

        let next = listings.get(PAGE_MEMBERS_MAX - 1).map(|last| last.member);
        let has_room = paging.pages < TAG_PAGES_MAX && paging.seen.len() < REPLICAS_MAX;
        if has_room && let Some(after) = next {
            return self.request_page(now, id, tag, paging, after);
        }

        if self.tag_watch(id, tag).is_some_and(|watch| !watch.is_listed) {
            // Calls wait for the end of the list, even if its last page is empty.
            self.replica_log.note_all();
        }
        let is_in_sync = self.is_in_sync(from, id);
        let Some(watch) = self.fleet_mut(id).tags.get_mut(tag) else { return };
        watch.is_listed |= is_in_sync || !watch.is_incomplete;
        watch.is_answered = true;
        watch.due = now.mono.after(if is_informed { TAG_RENEWAL } else { ROUND });

        // A member's absence means something only in a relay's complete list.
        let unlisted: Vec<_> = watch.members.difference(&paging.seen).copied().collect();
        if next.is_none() && self.is_carrying_seed(id, from) && !self.public {
            for node in unlisted {
                self.accept_absence(now, id, node);
            }
        }
    }

    pub(super) fn on_changed(&mut self, now: Now, from: NodeId, id: FleetId, listings: &[Listing]) {
        if self.is_stand_in(now, id, from) {
            for watch in self.fleet_mut(id).tags.values_mut() {
                watch.sample_due = None;
            }
        } else if self.fleets[&id].tags.values().all(|watch| watch.source != Some(from)) {
            return;
        }
        for listing in listings {
            self.accept_replica(now, from, id, listing);
            let Fleet { directory, tags, .. } = self.fleet_mut(id);
            let member = directory.member(listing.member);
            for tag in member.into_iter().flat_map(Member::tags) {
                if let Some(paging) = tags.get_mut(tag).and_then(|watch| watch.paging.as_mut()) {
                    paging.seen.insert(listing.member);
                }
            }
        }
    }

    fn accept_replica(&mut self, now: Now, from: NodeId, id: FleetId, listing: &Listing) {
        if self.accept_found(now, from, id, listing).is_some() {
            self.track_replica(id, listing.member);
        } else {
            self.fleet_mut(id).tags.values_mut().for_each(|watch| watch.is_incomplete = true);
        }
    }
}
