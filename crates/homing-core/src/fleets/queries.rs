//! Looks up members and lists them, so that a member need not store the whole fleet.
//!
//! Answers are verified like any other membership. Only seeds are trusted to report which role
//! claimed a name first. A query that no seed has answered is repeated at the next seed. A lookup
//! that is needed waits for as long as its seed stays connected, because slow does not mean unknown.
//! After a second, a stand-in is asked too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::fleet::{FleetId, Membership};
use homing_types::{Mono, Name, NodeId, Now};

use super::directory::{Directory, Member};
use super::limits::{
    FIND_PATIENCE, FIND_REPEAT_BUSY, FIND_REPEAT_FIRST, FIND_TIMEOUT, HANDOVER, PAGE_MEMBERS_MAX,
    ROSTER_TIMEOUT, SOURCES_MAX, STAND_IN_AFTER, STAND_IN_ROUND,
};
use super::listings::record_in;
use super::lookups::Lookup;
use super::page::{Page, is_listed, is_long_offline};
use super::wire::{Exchange, Listing};
use super::{Fleets, FleetsOutput, Interest, failure};
use crate::io::{Failure, FleetCause, RequestId, RosterEntry};
use crate::message::LookupKey;

/// What depends on the answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The caller can go on with what it knows, so the query does not wait for a seed.
    Refresh,
    /// The caller would fail without it, so the query waits while one seed replaces another.
    Answer,
    /// The caller lacks the addresses of a known member, which only a stand-in tells.
    Addresses,
}

/// A lookup or a request for a page of the roster.
pub(super) struct Query {
    question: Exchange,
    need: Need,
    /// When the peers in `open` must have answered.
    deadline: Mono,
    /// When it stops waiting for a seed.
    ends: Mono,
    open: BTreeSet<(FleetId, NodeId)>,
    /// The fleets in which it has found nothing, and no seed has answered.
    unanswered: BTreeSet<FleetId>,
    /// From when a stand-in of each of those is asked, until one has answered.
    stand_in_at: BTreeMap<FleetId, Mono>,
    /// When to ask the same seeds again, and the wait that ends then.
    repeat: Option<(Mono, Duration)>,
    /// Whether it has asked about a cached holder that a seed did not name.
    has_rechecked: bool,
    /// `None` for a lookup.
    page: Option<Page>,
}

impl Query {
    fn new(now: Now, question: Exchange, need: Need, page: Option<Page>) -> Self {
        let is_patient = need != Need::Refresh && page.is_none();
        Self {
            question,
            need,
            deadline: now.mono,
            ends: now.mono.after(if is_patient { FIND_PATIENCE } else { HANDOVER }),
            open: BTreeSet::new(),
            unanswered: BTreeSet::new(),
            stand_in_at: BTreeMap::new(),
            has_rechecked: false,
            repeat: is_patient.then_some((now.mono.after(FIND_REPEAT_FIRST), FIND_REPEAT_FIRST)),
            page,
        }
    }

    pub(super) fn next_wakeup(&self, now: Now) -> Mono {
        let later = self.repeat.map_or(self.ends, |(at, _)| at.min(self.ends));
        let stand_ins = self.stand_in_at.values().flat_map(|at| [*at, at.after(STAND_IN_ROUND)]);
        let sooner = stand_ins.chain([self.deadline]).filter(|at| *at > now.mono);
        sooner.fold(later, Mono::min)
    }

    fn is_for_stand_in(&self, now: Now, id: FleetId) -> bool {
        self.stand_in_at.get(&id).is_some_and(|at| *at <= now.mono)
    }
}

impl Fleets {
    /// Returns whether `key` identifies a member without a lookup.
    #[must_use]
    pub fn is_settled(&self, now: Now, fleet: Option<&Name>, key: &LookupKey) -> bool {
        self.named(fleet).any(|(_, fleet)| {
            let found = fleet.directory.find(now.wall, key);
            let is_current =
                !matches!(key, LookupKey::Name(name) if !fleet.watched.contains_key(name));
            is_current
                && found.is_some_and(|member| fleet.directory.check(now.wall, member).is_ok())
        })
    }

    /// Sends the queued lookups whose turn has come.
    pub(super) fn start_lookups(&mut self, now: Now) {
        while let Some((request, Lookup { fleet, key, need })) = self.lookups.start_next(now.mono) {
            let query = Query::new(now, Exchange::Find(request.0, key), need, None);
            let fleets = self.ids(fleet.as_ref()).collect();
            self.start(now, request, query, fleets);
        }
    }

    /// Requests a page of members; [`FleetsOutput::Roster`] follows.
    ///
    /// # Errors
    /// Fails if the fleet is unknown.
    pub fn list(
        &mut self,
        now: Now,
        request: RequestId,
        id: FleetId,
        after: Option<NodeId>,
    ) -> Result<(), Failure> {
        if !self.fleets.contains_key(&id) {
            let name = id.fmt_short().parse().expect("hexadecimal digits are a valid name");
            return Err(failure(&name, FleetCause::Unknown));
        }
        let after = after.unwrap_or(NodeId([0; 32]));
        let mut page =
            Page { after, entries: BTreeMap::new(), left: Vec::new(), next: None, sources: 0 };
        self.extend_page(now, self.me, id, &mut page, self.listings_after(now, id, after));
        let query = Query::new(now, Exchange::List(request.0, after), Need::Answer, Some(page));
        self.start(now, request, query, BTreeSet::from([id]));
        Ok(())
    }

    fn start(&mut self, now: Now, request: RequestId, mut query: Query, fleets: BTreeSet<FleetId>) {
        for id in &fleets {
            if query.need != Need::Addresses {
                self.ask(now, *id, &mut query);
            }
            if query.need != Need::Refresh && query.page.is_none() {
                self.plan_for_stand_in(now, *id, &mut query);
            }
        }
        query.unanswered = fleets;
        self.advance(now, request, query);
    }

    fn plan_for_stand_in(&mut self, now: Now, id: FleetId, query: &mut Query) {
        if let Exchange::Find(_, LookupKey::NodeId(node)) = query.question
            && query.need == Need::Addresses
            && self.stands_in(id)
        {
            self.deliver_addresses(id, node);
        }
        if !self.public && self.stand_ins(now, id).any(|node| node != self.me) {
            let waits = query.need == Need::Answer && self.expects_seed(now, id);
            let pause = if waits { STAND_IN_AFTER } else { Duration::ZERO };
            query.stand_in_at.insert(id, now.mono.after(pause));
        }
    }

    /// Returns whether a stand-in is to answer a lookup of `key` or, without one, anything.
    pub(crate) fn awaits_stand_in(&self, now: Now, id: FleetId, key: Option<&LookupKey>) -> bool {
        let is_meant = |query: &Query| {
            key.is_none_or(|key| matches!(&query.question, Exchange::Find(_, own) if own == key))
        };
        self.queries.values().any(|query| query.is_for_stand_in(now, id) && is_meant(query))
            || (key.is_none() && self.fleets[&id].awaits_sample(now))
    }

    /// Sends a query to the sources that do not have it.
    fn ask(&mut self, now: Now, id: FleetId, query: &mut Query) {
        let mut sources = self.sources(now, id);
        sources.retain(|node| query.open.insert((id, *node)));
        for node in &sources {
            let timeout = if query.page.is_some() { ROSTER_TIMEOUT } else { FIND_TIMEOUT };
            query.deadline = now.mono.after(timeout);
            self.send(*node, id, query.question.clone());
        }
    }

    /// Chooses the peers to ask: seeds if any follows the fleet, otherwise members.
    fn sources(&self, now: Now, id: FleetId) -> Vec<NodeId> {
        if self.has_seed(id) {
            return self.seeds_of(id).take(SOURCES_MAX).collect();
        }
        let is_member = |node: &NodeId| self.fleets[&id].directory.valid(now.wall, *node).is_some();
        self.followers(id).map(|(node, _)| node).filter(is_member).take(SOURCES_MAX).collect()
    }

    /// Forgets that a seed was asked, because that was on its previous link.
    pub(super) fn reopen_queries(&mut self, node: NodeId) {
        if self.peers.get(&node).is_some_and(|peer| peer.info.seed) {
            for query in self.queries.values_mut() {
                query.open.retain(|(_, source)| *source != node);
            }
        }
    }

    /// Leaves out the early repeats that are due. A relay that is behind still has the first copy.
    pub(crate) fn skip_repeats(&mut self, now: Mono) {
        for (at, wait) in self.queries.values_mut().filter_map(|query| query.repeat.as_mut()) {
            if *at <= now && *wait < FIND_REPEAT_BUSY {
                *wait *= 2;
                *at = now.after(*wait);
            }
        }
    }

    pub(super) fn finish_queries(&mut self, now: Now) {
        for (request, query) in std::mem::take(&mut self.queries) {
            self.advance(now, request, query);
        }
        self.start_lookups(now);
    }

    /// Repeats a query if it has a new seed to ask, or ends it if it has nothing to wait for.
    fn advance(&mut self, now: Now, request: RequestId, mut query: Query) {
        query.open.retain(|(id, node)| self.follows(*node, *id));
        if query.ends <= now.mono {
            query.unanswered.clear();
        }

        // Whoever is taken off the open list here is asked again below.
        if let Some((_, wait)) = query.repeat.filter(|(at, _)| *at <= now.mono) {
            query.repeat = Some((now.mono.after(2 * wait), 2 * wait));
            query.open.retain(|(id, node)| {
                !self.is_seed(*id, *node) && !self.is_stand_in(now, *id, *node)
            });
        }

        query
            .stand_in_at
            .retain(|id, at| query.unanswered.contains(id) && now.mono.since(*at) < STAND_IN_ROUND);
        let mut awaits_seed = !query.stand_in_at.is_empty();
        for id in query.unanswered.clone() {
            awaits_seed |= query.need == Need::Answer && self.expects_seed(now, id);
            if self.has_seed(id) && query.need != Need::Addresses {
                self.ask(now, id, &mut query);
            }
            if query.is_for_stand_in(now, id)
                && let Some(stand_in) = self.linked_stand_in(now, id)
                && query.open.insert((id, stand_in))
            {
                self.send(stand_in, id, query.question.clone());
            }
        }

        if awaits_seed || (now.mono < query.deadline && !query.open.is_empty()) {
            self.queries.insert(request, query);
        } else if let Some(page) = query.page {
            self.outputs.push_back(FleetsOutput::Roster(request, page.finish(now)));
        } else {
            self.outputs.extend(self.lookups.finish(request).into_iter().map(FleetsOutput::Found));
        }
    }

    /// Lists the valid members, and those that can return or have dropped out.
    fn listings_after(&self, now: Now, id: FleetId, after: NodeId) -> Vec<Listing> {
        let directory = &self.fleets[&id].directory;
        let listed = directory.after(after).filter(|member| {
            directory.ledger.check(now.wall, &member.membership).is_ok()
                || directory.is_absent(now.wall, member)
        });
        listed.take(PAGE_MEMBERS_MAX).map(|member| self.listing(now, directory, member)).collect()
    }

    /// Lists up to `count` of the members that this node knows itself, like a page of the roster.
    #[must_use]
    pub fn known_members(
        &self,
        now: Now,
        id: FleetId,
        after: NodeId,
        count: usize,
    ) -> Vec<RosterEntry> {
        let Some(directory) = self.fleets.get(&id).map(|fleet| &fleet.directory) else {
            return Vec::new();
        };
        let entries = directory.after(after).filter(|member| !member.left).filter_map(|member| {
            let entry = self.entry(now, directory, member);
            if directory.check(now.wall, member).is_err() {
                return directory.is_absent(now.wall, member).then_some(entry);
            }
            (!is_long_offline(now, &entry)).then_some(entry)
        });
        entries.take(count).collect()
    }

    pub(super) fn on_list(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        query: u64,
        after: NodeId,
    ) {
        if self.turn_away(now, from, id, query) {
            return;
        }
        let listings = self.listings_after(now, id, after);
        self.send(from, id, Exchange::Members(query, listings));
    }

    pub(super) fn on_find(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        query: u64,
        key: LookupKey,
    ) {
        // A node ID is as good as an address. An applicant needs it to find the counter of its token.
        if matches!(key, LookupKey::Name(_)) && self.turn_away(now, from, id, query) {
            return;
        }
        if self.stands_in_for(now, id, from) {
            // The asker may have been removed while this agent was off. Any other asks again.
            if !self.is_catching_up {
                self.send(from, id, Exchange::Members(query, self.find_in_roster(now, id, &key)));
            }
            return;
        }

        let directory = &self.fleets[&id].directory;
        let found = directory.find_for_peer(now.wall, &key);
        let mut listings = Vec::from_iter(found.map(|it| self.current_listing(now, directory, it)));
        let claimed = found.and_then(|member| directory.claim_of(member).name).cloned();
        let asked = if let LookupKey::Name(name) = key { Some(name) } else { None };
        if let Some(member) = found
            && asked.is_some()
        {
            listings.extend(self.latest_twins(now, directory, member));
        }

        // The title goes first, so that the asker has it when its lookup ends.
        if let Some(name) = claimed.as_ref().or(asked.as_ref()) {
            self.send_title_if_vacant(now, &[from], id, name);
        }
        match (claimed, asked) {
            (Some(name), _) => self.watchers.add(from, id, name),
            // The caller may find a member that is just joining in another way, and not ask again.
            (None, Some(name)) => self.watchers.add_spare(from, id, name),
            (None, None) => {}
        }
        self.send(from, id, Exchange::Members(query, listings));
    }

    /// Describes the latest members that share a member's name. One of them may have adopted its
    /// references, which readers and the member itself need to know.
    fn latest_twins(&self, now: Now, directory: &Directory, member: &Member) -> Vec<Listing> {
        let twins = directory.latest_twins(&member.membership);
        twins.into_iter().map(|twin| self.current_listing(now, directory, twin)).collect()
    }

    /// Asks the seeds who holds a newly claimed name, if another role has it, a rule mentions it, or
    /// this agent works with one of its claimants.
    pub(super) fn confirm_claim(&mut self, now: Now, claim: &Membership) {
        let (id, Some(name)) = (claim.fleet(), &claim.name) else { return };
        let fleet = &self.fleets[&id];
        let is_relevant = fleet.directory.is_named_as_caller(name)
            || fleet.directory.has_rival(claim.node_id())
            || self.follows_name(fleet, name);
        if is_relevant && self.has_seed(id) && !self.public {
            self.ask_about_name(id, name, &self.sources(now, id));
        }
    }

    /// Tells a newly connected peer who holds the name that it claims, if it could not tell itself.
    pub(super) fn correct_claim(&mut self, now: Now, node: NodeId, id: FleetId) {
        let Some(directory) = self.fleets.get(&id).map(|fleet| &fleet.directory) else { return };
        let Some(member) = directory.member(node) else { return };
        let Some(name) = member.membership.name.clone() else { return };
        let Some(holder) = directory.holder(now.wall, &name) else {
            return self.send_title_if_vacant(now, &[node], id, &name);
        };

        let mut listings = vec![self.current_listing(now, directory, holder)];
        if self.public && holder.membership.node_id() == node {
            listings.extend(self.latest_twins(now, directory, member));
        }
        listings.retain(|listing| self.is_news_to(node, id, listing));
        for listing in listings {
            self.send(node, id, Exchange::Holder(Box::new(listing)));
        }
    }

    pub(super) fn on_holder(&mut self, now: Now, from: NodeId, id: FleetId, listing: &Listing) {
        if self.is_seed(id, from) || self.fleets[&id].watched.values().any(|source| *source == from)
        {
            self.accept_found(now, from, id, listing);
        }
    }

    pub(super) fn on_members(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        request: RequestId,
        listings: Vec<Listing>,
    ) {
        let Some(mut query) = self.queries.remove(&request) else {
            if let Some(listing) = listings.first() {
                self.on_unawaited(now, from, id, request, listing);
            }
            return;
        };

        let was_asked = query.open.remove(&(id, from));
        if was_asked && self.is_seed(id, from) {
            query.unanswered.remove(&id);
        }
        if was_asked && self.is_stand_in(now, id, from) && query.page.is_none() {
            query.stand_in_at.remove(&id);
        }
        if was_asked && query.page.is_none() {
            for twin in listings.iter().skip(1) {
                self.accept_found(now, from, id, twin);
            }
        }

        match (was_asked, &mut query.page) {
            (false, _) => {}
            (true, Some(page)) => {
                // An ordinary member knows only some of the others.
                let knows_all = self.is_seed(id, from)
                    || self.administers(id)
                    || self.administrators(id).any(|node| node == from);
                let is_told = self.can_return(now, id, self.me) || self.administers(id);
                page.sources +=
                    usize::from(knows_all && is_told && !self.says_incomplete(from, id));
                self.extend_page(now, from, id, page, listings);
            }
            (true, None) => {
                if let Some(found) =
                    listings.first().and_then(|first| self.accept_found(now, from, id, first))
                {
                    query.open.retain(|(other, _)| *other != id);
                    query.unanswered.remove(&id);
                    query.stand_in_at.clear();
                    query.need = Need::Refresh;
                    self.note_watch(from, id, &found, &listings[0]);
                }
                self.recheck_holder(now, from, id, &mut query, listings.first());
            }
        }

        self.advance(now, request, query);
        self.start_lookups(now);
    }

    /// Asks what has become of a cached holder that a seed's answer leaves out. It may have left or
    /// changed its name long ago, and the cached membership would go on giving it this one.
    fn recheck_holder(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        query: &mut Query,
        answer: Option<&Listing>,
    ) {
        let Exchange::Find(number, LookupKey::Name(name)) = &query.question else { return };
        let holder = self.fleets[&id].directory.holder(now.wall, name);
        let Some(holder) = holder.map(|it| &it.membership) else { return };
        let node = holder.node_id();
        let is_doubtful = answer.is_none_or(|it| it.member != node && holder.until <= now.wall);
        if is_doubtful && !query.has_rechecked && node != self.me && self.is_seed(id, from) {
            self.send(from, id, Exchange::Find(*number, LookupKey::NodeId(node)));
            query.open.insert((id, from));
            (query.has_rechecked, query.deadline) = (true, now.mono.after(FIND_TIMEOUT));
        }
    }

    /// Takes a reply to `confirm_claim`, or to a lookup that has stopped waiting.
    fn on_unawaited(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        request: RequestId,
        listing: &Listing,
    ) {
        if !self.lookups.has_issued(request) || !self.is_seed(id, from) {
            return self.on_holder(now, from, id, listing);
        }
        // Otherwise a relay that lags would be asked again in every period of every call.
        if let Some(found) = self.accept_found(now, from, id, listing) {
            self.note_watch(from, id, &found, listing);
        }
    }

    fn extend_page(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        page: &mut Page,
        listings: Vec<Listing>,
    ) {
        let (is_full, mut last) = (listings.len() == PAGE_MEMBERS_MAX, None);
        for listing in listings {
            let verified = self.verify(now, from, id, &listing, Interest::Incidental);
            let Some(membership) = verified.filter(|_| listing.member > page.after) else {
                continue;
            };
            last = last.max(Some(listing.member));

            // A member that is left out below still counts as progress through the list.
            if !is_listed(now, &self.fleets[&id].directory.ledger, &membership, &listing) {
                continue;
            }
            if listing.left {
                page.left.push(membership.clone());
            }

            let (record, Listing { holds_name, presence, pending, .. }) =
                (record_in(now, &listing), listing);
            let confirmation =
                pending.or(membership.is_confirmed().then(|| membership.notice().id()));
            let directory = &self.fleets[&id].directory;
            let known = directory.member(membership.node_id());
            let pending = known.and_then(|it| directory.usable_pending(now.wall, it)).cloned();
            let entry =
                RosterEntry { membership, confirmation, pending, holds_name, record, presence };
            page.add(entry, self.is_seed(id, from));
        }

        // The next page starts where the shortest full answer has ended, so that no source's
        // members are skipped.
        page.next = page.next.into_iter().chain(last.filter(|_| is_full)).min();
    }
}
