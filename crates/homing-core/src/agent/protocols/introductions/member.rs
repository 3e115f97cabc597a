//! Passes on the searches of members that have no relay, and answers those for this agent.
//!
//! A search holds no address. Its answer goes back the same way, and each node hands it only to a
//! valid member or to its own relay.

use homing_base::fleet::FleetId;
use homing_base::rate::Bucket;
use homing_base::{Address, NodeId};

use super::{IntroductionState, link_to};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::protocols::fleets;
use crate::deadlines::Deadlines;
use crate::introductions::{Found, IntroductionMessage, Search, Step};
use crate::limits::{
    INTRODUCTION_BYTES_MAX, SEARCH_HOPS_MAX, SEARCH_MEMORY, SEARCH_NEIGHBOURS, SEARCH_RATE,
};
use crate::message::{LookupKey, Message, Sought};

/// The searches that have come by lately.
#[derive(Default)]
pub(super) struct Seen {
    ids: Deadlines<u64>,
    budget: Option<Bucket>,
}

impl Context<'_, IntroductionState> {
    pub(super) fn on_search(&mut self, sender: NodeId, mut search: Search) {
        search.path.push(sender);
        // Every node on the path could read the answer.
        let is_acceptable = search.path.len() <= SEARCH_HOPS_MAX
            && self.may_pass(search.fleet, sender)
            && !search.path.iter().any(|node| self.is_barred(search.fleet, *node));
        if !is_acceptable || !self.is_new_search(search.id) {
            return;
        }
        if !fleets::is_seeking_fellows(self) {
            self.emit(Change::FellowsNeeded);
        }
        if let Some(found) = self.own_answer(&search) {
            self.pass_back(found);
        }
        if search.sought != Sought::Member(LookupKey::NodeId(self.me)) {
            self.spread(search);
        }
    }

    /// Notes a search, and returns whether it is new and within the budget.
    pub(super) fn is_new_search(&mut self, id: u64) -> bool {
        let now = self.now.mono;
        let Seen { ids, budget } = &mut self.own().seen;
        ids.take_due(now);
        let budget = budget.get_or_insert_with(|| SEARCH_RATE.bucket(now));
        let is_new = ids.get(&id).is_none() && budget.take(now);
        if is_new {
            ids.set(id, Some(now.after(SEARCH_MEMORY)));
        }
        is_new
    }

    /// Sends a search on, and returns whether there was anyone to send it to.
    pub(super) fn spread(&mut self, search: Search) -> bool {
        let hops = self.next_hops(&search).into_iter();
        let links: Vec<_> = hops.filter_map(|peer| link_to(self, peer)).collect();
        let bytes = IntroductionMessage::Search(search).encode();
        for link in &links {
            // This is also how an idle member finds out that its relay has fallen silent.
            self.send_request(*link, Message::Introduction(bytes.clone()));
        }
        !links.is_empty()
    }

    /// Chooses the linked members that are sought, and then a relay or else the nearest members.
    ///
    /// A member that is behind leaves the last to others, and the caller repeats its search. Where
    /// all are behind, as on one host, their searches would otherwise keep them so.
    fn next_hops(&self, Search { fleet, sought, path, .. }: &Search) -> Vec<NodeId> {
        let machine = &self.fleets.machine;
        let is_open = |peer: NodeId| self.may_pass(*fleet, peer) && !path.contains(&peer);
        let mut hops = machine.matching(self.now, *fleet, sought);
        hops.retain(|peer| is_open(*peer));
        hops.truncate(2 * SEARCH_NEIGHBOURS);
        let is_unique = matches!(sought, Sought::Member(LookupKey::NodeId(_)));
        if self.settings.public || (is_unique && !hops.is_empty()) {
            return hops;
        }
        if machine.carriers(*fleet).next().is_some() {
            hops.extend(machine.carriers(*fleet).filter(|relay| is_open(*relay)));
        } else if path.is_empty() || !overload::is_behind(self) {
            // A hub's short-lived callers must not crowd out the members that lead further.
            let is_lasting = |peer: NodeId| is_open(peer) && !machine.is_ephemeral(peer);
            hops.extend(machine.linked_beside(self.me, SEARCH_NEIGHBOURS, is_lasting));
            hops.extend(machine.linked_beside(self.me, SEARCH_NEIGHBOURS, is_open));
        }
        hops.sort_unstable();
        hops.dedup();
        hops
    }

    fn own_answer(&self, search: &Search) -> Option<Found> {
        let own = self.fleets.machine.own(self.now).find(|own| own.fleet() == search.fleet)?;
        let is_meant = match &search.sought {
            Sought::Member(LookupKey::NodeId(id)) => *id == self.me,
            Sought::Member(LookupKey::Address(prefix)) => Address::of(&self.me).prefix() == *prefix,
            // A standby answers too, because the holder of its name may have stopped.
            Sought::Member(LookupKey::Name(name)) => own.name.as_ref() == Some(name),
            Sought::Tag(tag) => own.tags.contains(tag),
        };
        let record = self.instance.own.record().filter(|_| is_meant)?.bytes().to_vec().into();
        let Step::Welcome(welcome) = self.welcome(search.endpoint)? else { return None };
        Some(Found { fleet: search.fleet, path: search.path.clone(), record, welcome })
    }

    pub(super) fn on_answer_to_search(&mut self, sender: NodeId, found: Found) {
        if !self.may_pass(found.fleet, sender) {
            return;
        }
        if found.path.is_empty() { self.take_answer(&found) } else { self.pass_back(found) }
    }

    fn pass_back(&mut self, mut found: Found) {
        let next = found.path.pop().filter(|next| self.may_pass(found.fleet, *next));
        let link = next.and_then(|next| link_to(self, next));
        let bytes = IntroductionMessage::Found(found).encode();
        if let Some(link) = link.filter(|_| bytes.len() <= INTRODUCTION_BYTES_MAX) {
            self.send(link, Message::Introduction(bytes));
        }
    }

    /// Returns whether searches and answers are exchanged with a linked peer.
    fn may_pass(&self, fleet: FleetId, peer: NodeId) -> bool {
        let machine = &self.fleets.machine;
        // Until then, this agent may not know that the peer has been removed.
        !self.fleets.is_catching_up()
            && machine.knows_searches(peer)
            && (machine.is_valid_member(self.now, fleet, peer)
                || self.dialer.is_connected_relay(peer))
    }

    fn is_barred(&self, fleet: FleetId, node: NodeId) -> bool {
        let machine = &self.fleets.machine;
        let is_removed = machine.ledger(fleet).is_none_or(|ledger| ledger.removal(node).is_some());
        (is_removed && !machine.is_valid_member(self.now, fleet, node))
            || self.access(self.now, node).is_excluded()
    }
}
