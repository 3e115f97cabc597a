//! Lets linked carriers tell each other about members, so that each answers for the whole fleet.
//!
//! ```text
//! carrier ──Report 1, 2, 3 …──► carrier     changed members first, then all the others once
//!         ◄──Received, Resend──
//! ```
//! A carrier calls a member online only while it has the link itself, so presence travels one hop.
//! Any node can claim to be a carrier. It can therefore withdraw only its own reports of presence,
//! and what is not signed and affects access is taken from seeds alone.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::fleet::{FleetError, FleetId};
use homing_types::{Mono, NodeId, Now};

use super::limits::{
    EPHEMERAL_GRACE, PAGE_MEMBERS_MAX, PEERED_STRANGERS_MAX, REPORT_INTERVAL,
    REPORTS_IN_FLIGHT_MAX, REPORTS_PER_RECEIPT,
};
use super::page::printable;
use super::wire::{Exchange, Listing};
use super::{Fleet, Fleets, Interest, Status};
use crate::io::Availability;
use crate::limits::LINKS_PUBLIC_MAX;

/// The reports about one fleet that go to and come from one carrier.
#[derive(Default)]
pub(super) struct Peering {
    /// The members to report next.
    changed: BTreeSet<NodeId>,
    /// The rest of a report of every member, which is taken from the end.
    backlog: Vec<NodeId>,
    /// Whether every member has to be reported, once the backlog is empty.
    owes_all: bool,
    /// Whether to send a report even if it is empty, so that a lost one is noticed.
    owes_any: bool,
    sent: u64,
    sent_at: Mono,
    acknowledged: u64,
    received: u64,
    /// The members that are linked to the carrier, and what they have told it.
    linked: BTreeMap<NodeId, Availability>,
    /// Whether it has reported a member whose signer is not in the ledger yet.
    is_incomplete: bool,
    /// Whether it has reported members while it was not a seed.
    was_distrusted: bool,
}

impl Peering {
    fn is_ready(&self) -> bool {
        let has_members = self.owes_all || !self.changed.is_empty() || !self.backlog.is_empty();
        (has_members || self.owes_any) && self.sent - self.acknowledged < REPORTS_IN_FLIGHT_MAX
    }
}

impl Fleet {
    /// Stops believing a carrier. Its members count as seen just now, which keeps the ephemeral ones
    /// listed while they move to other carriers. They keep their names for as long.
    fn end_peering(&mut self, now: Now, carrier: NodeId) {
        let Some(peering) = self.peerings.remove(&carrier) else { return };
        for (node, availability) in peering.linked {
            if let Some(member) = self.directory.member_mut(node) {
                member.presence.last_seen = Some(now.wall);
                member.reported = Some(Status::running(availability));
                self.stranded.set(node, Some(now.mono.after(EPHEMERAL_GRACE)));
            }
        }
    }

    /// Lists the carriers that have a link to a member.
    pub(super) fn carriers_of(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let linked = self.peerings.iter().filter(move |(_, it)| it.linked.contains_key(&node));
        linked.map(|(carrier, _)| *carrier)
    }
}

impl Fleets {
    /// Starts or ends the reports with a peer, according to its latest hello.
    pub(super) fn update_peerings(&mut self, now: Now, node: NodeId) {
        let carrier =
            self.peers.get(&node).filter(|peer| self.public && peer.info.public && node != self.me);
        for (id, fleet) in &mut self.fleets {
            let Some(peer) = carrier.filter(|peer| peer.follows.contains_key(id)) else {
                fleet.end_peering(now, node);
                continue;
            };
            if peer.info.seed || fleet.peerings.len() < PEERED_STRANGERS_MAX {
                let start = || Peering { owes_all: true, ..Peering::default() };
                fleet.peerings.entry(node).or_insert_with(start);
            }
        }
    }

    /// Starts again with the first report, because those on the previous link may be lost.
    pub(super) fn restart_reports(&mut self, node: NodeId) {
        for peering in self.fleets.values_mut().filter_map(|fleet| fleet.peerings.get_mut(&node)) {
            (peering.sent, peering.acknowledged, peering.owes_all) = (0, 0, true);
            peering.backlog.clear();
        }
    }

    /// Recovers from lost reports and receipts.
    pub(super) fn check_reports(&mut self) {
        for peering in self.fleets.values_mut().flat_map(|fleet| fleet.peerings.values_mut()) {
            (peering.acknowledged, peering.owes_any) = (peering.sent, true);
        }
    }

    /// Returns whether a member is linked to this node or to a carrier that reports to it.
    pub(super) fn is_online(&self, id: FleetId, node: NodeId) -> bool {
        self.peers.contains_key(&node)
            || self.fleets.get(&id).is_some_and(|fleet| fleet.carriers_of(node).next().is_some())
    }

    /// Returns what a member has told the carriers that it is linked to. A seed's report comes first,
    /// and a stranger cannot contradict a report that the member takes calls.
    pub(super) fn peered_status(&self, id: FleetId, node: NodeId) -> Option<Status> {
        let peerings = self.fleets[&id].peerings.iter();
        let reports = peerings.filter_map(|(carrier, it)| Some((*carrier, it.linked.get(&node)?)));
        let (_, best) = reports.min_by_key(|(carrier, said)| {
            (!self.is_seed(id, *carrier), said.draining, said.down.len())
        })?;
        Some(Status::running(best.clone()))
    }

    /// Takes the members of a lost carrier for stopped, unless they have linked to another in time.
    pub(super) fn give_up_on_stranded(&mut self, now: Now) {
        let mut due = Vec::new();
        for (id, fleet) in &mut self.fleets {
            due.extend(fleet.stranded.take_due(now.mono).into_iter().map(|node| (*id, node)));
        }
        for (id, node) in due {
            self.set_reported(now, id, node, Some(Status::default()));
        }
    }

    pub(super) fn stranded_deadline(&self) -> Option<Mono> {
        self.fleets.values().filter_map(|fleet| fleet.stranded.next()).min()
    }

    /// Queues a report of a peer whose link, record or membership has changed.
    pub(super) fn report(&mut self, node: NodeId) {
        for fleet in self.fleets.values_mut().filter(|f| f.directory.member(node).is_some()) {
            for peering in fleet.peerings.values_mut() {
                peering.changed.insert(node);
            }
        }
    }

    /// Returns when the next report can be sent, if there is one.
    pub(super) fn report_deadline(&self, now: Now) -> Option<Mono> {
        self.due_reports(now).next().map(|_| self.next_report)
    }

    /// Lists the carriers that are owed a report. An outsider's wait until it has been admitted.
    fn due_reports(&self, now: Now) -> impl Iterator<Item = (FleetId, NodeId, &Peering)> {
        let all = self.fleets.iter().flat_map(|(id, fleet)| {
            fleet.peerings.iter().map(|(carrier, peering)| (*id, *carrier, peering))
        });
        all.filter(move |(id, carrier, it)| it.is_ready() && self.is_insider(now, *id, *carrier))
    }

    /// Sends each carrier at most one report. Fleets take turns, and those with changes go first.
    pub(super) fn send_reports(&mut self, now: Now) {
        if now.mono < self.next_report {
            return;
        }
        let mut turns = BTreeMap::new();
        for (id, carrier, peering) in self.due_reports(now) {
            let turn = (peering.changed.is_empty(), peering.sent_at, id);
            let first = turns.entry(carrier).or_insert(turn);
            *first = turn.min(*first);
        }
        for (carrier, (.., id)) in turns {
            self.next_report = now.mono.after(REPORT_INTERVAL);
            self.send_report(now, carrier, id);
        }
    }

    fn send_report(&mut self, now: Now, carrier: NodeId, id: FleetId) {
        let Some(fleet) = self.fleets.get_mut(&id) else { return };
        let Some(peering) = fleet.peerings.get_mut(&carrier) else { return };

        let starts_over = peering.backlog.is_empty() && std::mem::take(&mut peering.owes_all);
        if starts_over {
            let all = fleet.directory.iter().map(|member| member.membership.node_id());
            peering.backlog = all.collect();
            // The backlog is taken from its end, so the members that are linked here go first.
            peering.backlog.sort_by_cached_key(|node| self.peers.contains_key(node));
        }

        let next = || peering.changed.pop_first().or_else(|| peering.backlog.pop());
        let page: BTreeSet<NodeId> = std::iter::from_fn(next).take(PAGE_MEMBERS_MAX).collect();
        if peering.backlog.is_empty() {
            peering.backlog.shrink_to_fit();
        }
        (peering.sent, peering.sent_at, peering.owes_any) = (peering.sent + 1, now.mono, false);
        let number = peering.sent;

        let directory = &self.fleets[&id].directory;
        let listings = page.into_iter().filter_map(|node| {
            let member = directory.member(node)?;
            let mut listing = self.listing(now, directory, member);
            let linked = self.linked_status(node).filter(|_| node != self.me);
            if linked.is_some() && self.is_seed(id, carrier) {
                listing.addresses.clone_from(&member.addresses);
            }
            linked.unwrap_or_default().write_to(&mut listing.presence);
            listing.seniority = Some(member.seniority);
            listing.departure.clone_from(&member.departure);
            Some(listing)
        });

        let report = Exchange::Report(number, listings.collect());
        self.send(carrier, id, report);
        if starts_over {
            self.send_vacant_titles(now, carrier, id);
        }
    }

    fn peering_mut(&mut self, id: FleetId, carrier: NodeId) -> Option<&mut Peering> {
        self.fleet_mut(id).peerings.get_mut(&carrier)
    }

    pub(super) fn on_receipt(&mut self, from: NodeId, id: FleetId, number: u64) {
        if let Some(peering) = self.peering_mut(id, from) {
            peering.acknowledged = number.clamp(peering.acknowledged, peering.sent);
        }
    }

    pub(super) fn on_resend(&mut self, from: NodeId, id: FleetId) {
        if let Some(peering) = self.peering_mut(id, from) {
            peering.owes_all = true;
        }
    }

    /// Asks again for the members that the ledger did not authorise before it changed.
    pub(super) fn complete_reports(&mut self, id: FleetId) {
        let peerings = self.fleet_mut(id).peerings.iter_mut();
        let incomplete = peerings.filter_map(|(carrier, peering)| {
            std::mem::take(&mut peering.is_incomplete).then_some(*carrier)
        });
        for carrier in incomplete.collect::<Vec<_>>() {
            self.send(carrier, id, Exchange::Resend);
        }
    }

    /// Asks a carrier that has become a seed for what was not taken from it before.
    pub(super) fn repeat_distrusted_reports(&mut self, carrier: NodeId) {
        let due = self.fleets.iter().filter(|(id, fleet)| {
            fleet.peerings.get(&carrier).is_some_and(|peering| peering.was_distrusted)
                && self.is_seed(**id, carrier)
        });
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(peering) = self.peering_mut(id, carrier) {
                peering.was_distrusted = false;
            }
            self.send(carrier, id, Exchange::Resend);
        }
    }

    pub(super) fn on_report(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        number: u64,
        listings: &[Listing],
    ) {
        let is_distrusted = !listings.is_empty() && !self.is_seed(id, from);
        let Some(peering) = self.peering_mut(id, from) else { return };
        peering.was_distrusted |= is_distrusted;
        let previous = std::mem::replace(&mut peering.received, number);
        if number != 1 && previous.checked_add(1) != Some(number) {
            self.send(from, id, Exchange::Resend);
        }
        if number.is_multiple_of(REPORTS_PER_RECEIPT) {
            self.send(from, id, Exchange::Received(number));
        }
        let me = self.me;
        for listing in listings.iter().filter(|listing| listing.member != me) {
            self.accept_reported(now, from, id, listing);
        }
        self.forward_confirmations(from, id, listings);
    }

    fn accept_reported(&mut self, now: Now, from: NodeId, id: FleetId, listing: &Listing) {
        let Some(membership) = self.verify(now, from, id, listing, Interest::Incidental) else {
            return;
        };

        // The member is asked for again when the ledger changes, which may authorise its signer.
        let Fleet { directory, peerings, .. } = self.fleet_mut(id);
        let Some(peering) = peerings.get_mut(&from) else { return };
        peering.is_incomplete |= matches!(
            directory.ledger.check(now.wall, &membership),
            Err(FleetError::Unauthorized { .. })
        );

        let is_current =
            directory.member(listing.member).map(|member| member.membership == membership);
        self.accept_presence(now, from, id, listing);
        if is_current != Some(true) {
            return;
        }

        // Any node can claim to be a carrier, so what is not signed is taken only from a seed.
        let is_seed = self.is_seed(id, from);
        if is_seed && let Some(seniority) = listing.seniority {
            self.accept_seniority(now, id, listing.member, seniority);
        }
        if is_seed && let Some(addresses) = listing.addresses.clone() {
            self.set_addresses(now, id, listing.member, addresses);
        }

        let proof = listing.departure.as_ref();
        let proof = proof.filter(|proof| super::departures::proves(&membership, proof));
        if listing.left && (is_seed || proof.is_some()) {
            self.mark_left(now, id, listing.member, proof.cloned());
        }
    }

    fn accept_presence(&mut self, now: Now, from: NodeId, id: FleetId, listing: &Listing) {
        let (node, reported) = (listing.member, &listing.presence);
        let was_linked = self
            .peering_mut(id, from)
            .is_some_and(|peering| peering.linked.remove(&node).is_some());
        let is_believed = self.is_seed(id, from) || !self.is_online(id, node);
        let Fleet { directory, peerings, .. } = self.fleet_mut(id);
        let Some((member, peering)) = directory.member_mut(node).zip(peerings.get_mut(&from))
        else {
            return;
        };

        let presence = &mut member.presence;
        if reported.online && peering.linked.len() < LINKS_PUBLIC_MAX {
            peering.linked.insert(node, Status::of(reported).availability);
            member.used = now.mono;
        } else if was_linked {
            presence.last_seen = Some(now.wall);
            member.reported = Some(Status::default());
        }

        // Times from the future are capped, because no later report could lower them.
        if is_believed {
            presence.last_seen = presence.last_seen.max(reported.last_seen.min(Some(now.wall)));
            presence.moved = presence.moved.max(reported.moved.min(Some(now.wall)));
            if reported.online || presence.software.is_none() {
                presence.software = reported.software.as_deref().map(printable);
            }
        }

        self.update_status(now, id, node);
    }

    /// Takes an earlier sighting of a claim. Every carrier ends with the earliest, and so with the
    /// same holder.
    pub(super) fn accept_seniority(&mut self, now: Now, id: FleetId, node: NodeId, seniority: i64) {
        // Ranks are also counted downwards, which must not overflow.
        let seniority = seniority.max(i64::MIN / 2);
        let directory = &mut self.fleet_mut(id).directory;
        let Some(claim) = directory.member(node).filter(|member| seniority < member.seniority)
        else {
            return;
        };
        let claim = claim.membership.clone();
        let before = directory.holder_for(now.wall, &claim);
        if let Some(member) = directory.member_mut(node) {
            member.seniority = seniority;
        }
        let has_changed = directory.holder_for(now.wall, &claim) != before;
        self.write_member(id, node);
        self.update_title(now, &claim);
        if let Some(name) = claim.name.as_ref().filter(|_| has_changed) {
            self.announce_holder(now, id, name);
        }
    }
}
