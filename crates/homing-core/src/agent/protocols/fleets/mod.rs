//! Connects [`crate::fleets`] to the agent.
//!
//! `contacts` admits and disconnects members, and `lookups` resolves them for commands.
//! `replicas` lists the members that can stand for a tag, `silence` has those checked that do not
//! answer, `stand_ins` and `catch_up` cover the time without a relay, and `wanted` says
//! which members to dial. `commands` has the fleet's own commands. `events` reports changes to the
//! user and the audit log. `claims` checks a caller's name before it is admitted, and `publishers`
//! serves a subscriber.

mod catch_up;
mod claims;
mod commands;
mod contacts;
mod events;
pub(in crate::agent) mod lookups;
mod publishers;
mod replicas;
mod silence;
mod stand_ins;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use homing_types::fleet::Membership;
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::{Mono, NodeId, Record, Service};

use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Part};
use crate::agent::privacy;
use crate::agent::state::Setup;
use crate::audit::entry::{Fact, FleetFact};
use crate::fleets::limits::{CATCH_UP, STARTUP};
use crate::fleets::wire::{Exchange, FleetMessage, Listing};
use crate::fleets::{Fleets, FleetsOutput, Interest, PeerInfo};
use crate::io::{Answer, Batch, LinkId, RequestId, Write};
use crate::message::Message;
pub(crate) use catch_up::is_fellow;
pub(crate) use claims::has_unchecked_claim;
pub(crate) use replicas::{is_listing, replica_changes};
pub(crate) use silence::{has_just_restarted, is_in_doubt, is_vouched_for};
pub(crate) use stand_ins::{awaits_stand_in, is_only_stand_in, is_stranded, token_stand_ins};
pub(crate) use wanted::wants_member;

/// Room for the encoding of [`Message::Fleet`] around its payload.
const ENVELOPE_BYTES: usize = 16;

/// The agent's fleet state.
pub(crate) struct FleetState {
    pub machine: Fleets,
    /// The peers that the protocol considers connected, with their link and whether they are seeds.
    up: BTreeMap<NodeId, (LinkId, bool)>,
    /// The peers whose entry in `up` may be outdated. A relay has too many to check them all.
    unsettled: BTreeSet<NodeId>,
    /// Whether `up` covers every link, which it does only while a fleet is known.
    is_tracking: bool,
    /// Whether a message has arrived that the other parts may have to act on.
    needs_tick: bool,
    contacts: BTreeMap<NodeId, contacts::Contact>,
    /// The services that peers without a membership may have streams to, in case they join.
    pairwise_streams: BTreeMap<NodeId, BTreeSet<Service>>,
    claims: claims::Claims,
    review: contacts::Review,
    /// The peers with open streams.
    in_use: BTreeSet<NodeId>,
    /// Those of them whose streams are all silent.
    silent: BTreeSet<NodeId>,
    wanted: wanted::Wanted,
    publishers: publishers::Publishers,
    commands: lookups::MemberCommands,
    replica_commands: BTreeMap<RequestId, replicas::ReplicaCommand>,
    silence: silence::Silence,
    /// The time until which a relay or seed is expected to connect.
    startup_ends: Mono,
    stand_ins: stand_ins::StandIns,
    /// When to stop waiting for the removals from before this run; `None` once that is over.
    catch_up_ends: Option<Mono>,
    /// When a sleep began that wait again. What a link said before then is outdated.
    woke_at: Option<Mono>,
    /// The members that a statement shuts out.
    excluded: BTreeSet<NodeId>,
    /// Admissions that are audited only if this agent comes to work with the member.
    unaudited: BTreeMap<NodeId, Vec<FleetFact>>,
}

impl FleetState {
    pub(crate) fn new(Setup { now, settings, key, stored, .. }: &mut Setup<'_>) -> Self {
        let mut machine =
            Fleets::new(*now, key.clone(), settings.public, settings.software.clone());
        machine.set_stored_since(settings.references.stored_since);
        machine.restore(*now, &stored.fleets);
        machine.set_token_relays(settings.token_relays.clone());
        machine.take_over_stored(*now);
        machine.handle_wakeup(*now);
        machine.set_configured_name(*now, settings.name.clone());

        // An agent that is in a fleet may have missed removals while it was off.
        let catch_up_ends = machine.ids(None).next().map(|_| now.mono.after(CATCH_UP));
        machine.set_catching_up(catch_up_ends.is_some());

        Self {
            machine,
            up: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            is_tracking: false,
            needs_tick: false,
            contacts: BTreeMap::new(),
            pairwise_streams: BTreeMap::new(),
            claims: claims::Claims::default(),
            review: contacts::Review::default(),
            in_use: BTreeSet::new(),
            silent: BTreeSet::new(),
            wanted: wanted::Wanted::default(),
            publishers: publishers::Publishers::default(),
            commands: lookups::MemberCommands::default(),
            replica_commands: BTreeMap::new(),
            silence: silence::Silence::default(),
            startup_ends: now.mono.after(STARTUP),
            stand_ins: stand_ins::StandIns::default(),
            catch_up_ends,
            woke_at: None,
            excluded: BTreeSet::new(),
            unaudited: BTreeMap::new(),
        }
    }

    /// Returns whether the shell has reported open streams with the peer.
    pub(crate) fn has_streams(&self, peer: NodeId) -> bool {
        self.in_use.contains(&peer)
    }

    /// Returns whether one of those has carried bytes lately.
    pub(crate) fn has_active_streams(&self, peer: NodeId) -> bool {
        self.has_streams(peer) && !self.silent.contains(&peer)
    }

    /// Returns whether this run may not have heard yet who was removed before it began.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.catch_up_ends.is_some()
    }

    /// Returns whether this agent has joined or administers any fleet.
    pub(crate) fn has_joined(&self) -> bool {
        self.machine.ids(None).next().is_some()
    }
}

impl Part for Context<'_, FleetState> {
    fn on_change(&mut self, change: &Change) {
        let now = self.now;
        match change {
            Change::Started => self.update_own_memberships(),
            Change::RecordFound { record, .. } if record.node_id() == self.me => {
                self.own().machine.handle_record(now, record, Interest::Needed);
            }
            Change::OtherHomeFound(record) if self.is_active() => {
                for membership in Membership::of_record(record) {
                    self.own().machine.inherit_offer(now, &membership);
                }
            }
            Change::RecordAccepted { record, .. } => {
                self.own().machine.handle_record(now, record, Interest::Needed)
            }
            Change::MembershipsSeen(record) => {
                self.own().machine.handle_record(now, record, Interest::Incidental);
                if self.fleets.machine.has_output() {
                    self.emit(Change::PeerChanged(record.node_id()));
                }
            }
            Change::PeerMoved(record) => {
                self.own().up.remove(&record.node_id());
                self.own().unsettled.insert(record.node_id());
                self.own().machine.handle_move(now, record.node_id());
            }
            Change::AvailabilityChanged(peer) if *peer == self.me => {
                self.own().machine.touch_replica(*peer);
                self.update_availability(*peer)
            }
            Change::OwnRecordPublished => {
                let me = self.me;
                self.own().machine.touch_replica(me);
            }
            Change::LinkUp { peer, .. }
            | Change::LinkDown { peer, .. }
            | Change::PeerChanged(peer)
            | Change::AvailabilityChanged(peer) => {
                self.own().unsettled.insert(*peer);
                self.own().machine.touch_replica(*peer);
                self.review_soon(*peer);
                match change {
                    Change::LinkUp { .. } => self.look_up_grantee(*peer),
                    Change::LinkDown { .. } => self.note_lost_caller(*peer),
                    _ => {}
                }
            }
            Change::LinkPromoted { peer, .. } => {
                self.own().unsettled.insert(*peer);
                self.review_soon(*peer);
                self.update_peers();
            }
            Change::LivenessChanged(peer) => {
                self.own().unsettled.insert(*peer);
                self.review_if_replaced(*peer);
            }
            Change::GoalChanged(peer)
            | Change::NeedChanged(peer)
            | Change::IntroductionRequested(peer) => self.follow_need(*peer),
            Change::StatementsChanged(peer) => {
                self.own().publishers.is_current = false;
                self.review_soon(*peer);
                self.own().machine.touch_replica(*peer);
            }
            Change::TrustChanged { peer, .. } => {
                self.review_soon(*peer);
                self.own().publishers.is_current = false;
                self.look_up_namesake(*peer);
                self.look_up_grantee(*peer);
                self.own().pairwise_streams.remove(peer);
            }
            Change::Resumed => {
                self.catch_up_after_sleep();
                self.note_interruption();
            }
            Change::NetworkChanged | Change::EndpointChanged { .. } => self.note_interruption(),
            Change::GrantNarrowed(peer) => self.apply_policy(*peer),
            Change::ContactAdded(peer) => {
                for fact in self.own().unaudited.remove(peer).unwrap_or_default() {
                    self.audit(Fact::Fleet(fact));
                }
            }
            Change::PeerNeeded(peer) => {
                self.add_contact(*peer);
                self.expect_link(*peer);
            }
            Change::CandidatesOffered(peer) => self.review_soon(*peer),
            Change::StreamPermitted { peer, service } => self.note_stream(*peer, service),
            Change::FindMember { request, reference, command, ends } => {
                self.track_command(*request, reference, command, *ends)
            }
            Change::ShortNameUsed(name, holder) => {
                self.own().machine.remember_short_name(now, name, *holder)
            }
            Change::AliasRemoved(name) => self.own().machine.forget_short_name(name),
            Change::Finished { request, .. } => self.own().commands.remove(*request),
            Change::AccessChanged(member) => self.follow_names(*member),
            _ => {}
        }

        self.follow_publishers(change);
        self.follow_restart(change);
        self.follow_exclusions(change);
        self.follow_change_for_stand_ins(change);
        if let Some(peer) = change.peer() {
            self.touch_doubt(peer);
            self.update_wait(peer);
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        self.own().needs_tick = false;
        let has_carrier = self.has_carrier();
        self.own().machine.set_has_carrier(has_carrier);
        self.update_peers();
        self.await_returning_relay();
        self.spare_slow_relay();
        self.review_silence();
        self.own().machine.handle_wakeup(now);
        // A membership of this agent can begin or end by the clock alone.
        let concerns_everyone = self.have_own_memberships_changed();
        self.review_contacts(concerns_everyone);
        self.review_catch_up();
        self.review_wanted();
        self.advance_commands();
        self.answer_replica_commands();
        self.review_stand_ins();
        self.pump();
        self.update_own_memberships();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let (now, state) = (self.now, &self.fleets);
        let is_waiting = !state.machine.is_empty()
            || !state.commands.is_empty()
            || !state.replica_commands.is_empty();
        let has_work = state.machine.has_output() || state.machine.have_replicas_changed();
        let all = [
            (state.needs_tick || has_work).then_some(now.mono),
            state.machine.next_wakeup(now),
            Some(state.startup_ends).filter(|at| is_waiting && *at > now.mono),
            self.catch_up_deadline(),
            state.commands.deadlines.next(),
            state.replica_commands.values().map(|command| command.deadline).min(),
            state.silence.deadline(),
            state.stand_ins.deadline(now.mono),
            self.contacts_deadline(),
        ];
        all.into_iter().flatten().min()
    }
}

impl Protocol for Context<'_, FleetState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 1_024, shed: |c| c.messages_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        let Ok(mut message) = FleetMessage::decode(bytes) else {
            return self.emit(Change::GarbageReceived(link));
        };

        let (now, is_hello) = (self.now, matches!(message, FleetMessage::FleetHello(_)));
        if is_hello && self.connections.links.link(link).is_some_and(|link| link.brief) {
            // The peer has started to use a DHT-only link for other traffic.
            let message = Box::new(Message::Fleet(bytes.to_vec()));
            self.emit(Change::PromoteLink(link));
            return self.emit(Change::Redeliver { link, peer, message });
        }
        if self.take_reported_records(link, &mut message) {
            // A member that is told of a name's new holder must get its record with the news.
            let message = Box::new(Message::Fleet(message.encode()));
            return self.emit(Change::Redeliver { link, peer, message });
        }

        let has_notices = matches!(&message,
            FleetMessage::About(_, Exchange::Notices { notices, .. }) if !notices.is_empty());
        if has_notices || self.dialer.unaware_relays().next().is_some() {
            self.emit(Change::LedgersCompared);
        }

        self.update_peer(peer);
        let (is_new, is_seed) =
            (!self.fleets.machine.has_hello_from(peer), self.dialer.is_seed(peer));
        if !self.settings.public || is_new || is_seed || !is_routine(&message) {
            self.own().needs_tick = true;
        }

        if is_seed {
            self.note_planned_stops(message.listings_mut());
        } else if has_notices {
            self.note_news();
        }

        // A hello can change what is open to its sender, which only a comparison shows.
        let open_before = is_hello.then(|| Vec::from_iter(self.fleets.machine.open_to(now, peer)));
        self.own().machine.handle_message(now, peer, message);
        if let Some(open_before) = open_before {
            if self.fleets.machine.open_to(now, peer).ne(open_before) {
                self.emit(Change::PeerChanged(peer));
            }
            self.review_soon(peer);
            if is_new && is_seed {
                self.refresh_commands();
                self.look_up_addressees();
                self.review_grants();
            }
        }

        self.pump();
        if is_hello && self.fleets.is_contact(peer) {
            self.emit(Change::SendCandidates(peer));
        }
    }
}

impl Context<'_, FleetState> {
    /// Moves the records out of a carrier's report, and returns whether any was new.
    fn take_reported_records(&mut self, link: LinkId, message: &mut FleetMessage) -> bool {
        let FleetMessage::About(_, Exchange::Report(_, listings)) = message else { return false };
        let mut has_new = false;
        for bytes in listings.iter_mut().filter_map(|listing| listing.record.take()) {
            if self.settings.public
                && let Ok(Some(record)) = self.read_record(link, &bytes)
            {
                self.emit(Change::RecordFound { record: Box::new(record), from: Some(link) });
                has_new = true;
            }
        }
        has_new
    }

    /// Reports a peer's link to the protocol, staying on the same link for as long as it works.
    fn update_peer(&mut self, peer: NodeId) {
        let (now, before) = (self.now, self.fleets.up.get(&peer).copied());
        let usable = self.connections.links.of(peer).filter(|link| link.is_usable());
        let best = usable.max_by_key(|link| {
            (!link.liveness.is_suspected(), before.is_some_and(|(id, _)| id == link.id))
        });
        let Some(link) = best else {
            self.own().up.remove(&peer);
            return self.own().machine.handle_peer_down(now, peer);
        };
        let (id, seed) = (link.id, self.dialer.is_seed(peer));
        if before != Some((id, seed)) {
            let (public, software) = (self.connections.is_public(peer), link.software.clone());
            self.own().up.insert(peer, (id, seed));
            self.own().machine.handle_peer_up(peer, PeerInfo { seed, public, software });
        }
        self.update_availability(peer);
        if seed {
            let listed_as = self.dialer.listed_as(peer);
            self.own().machine.set_listed_as(peer, listed_as);
            if let Some(relay) = self.dialer.relay_of(peer).cloned() {
                let is_configured = self.dialer.is_configured(peer);
                self.own().machine.set_relay_of(peer, &relay, is_configured);
            }
        }
    }

    fn update_availability(&mut self, peer: NodeId) {
        let (now, said) = (self.now, self.availability.of(peer).cloned().unwrap_or_default());
        self.own().machine.set_availability(now, peer, said);
    }

    /// Sends a hello to the peers whose links are new.
    fn update_peers(&mut self) {
        let (mut peers, is_tracking) =
            (take(&mut self.own().unsettled), !self.fleets.machine.is_empty());
        let was_tracking = std::mem::replace(&mut self.own().is_tracking, is_tracking);
        if is_tracking && !was_tracking {
            peers.extend(self.connections.links.peers());
        }
        // No change announces that a peer has become a seed.
        peers.extend(self.dialer.seed_peers().chain(self.fleets.machine.seeds()));
        for peer in peers {
            if is_tracking || self.fleets.up.contains_key(&peer) {
                self.update_peer(peer);
            }
        }
        self.pump();
    }

    fn have_own_memberships_changed(&self) -> bool {
        self.fleets.machine.own(self.now).ne(&self.instance.own.memberships)
    }

    fn update_own_memberships(&mut self) {
        if self.have_own_memberships_changed() {
            let own = self.fleets.machine.own(self.now).cloned().collect();
            self.emit(Change::OwnMembershipsChanged(own));
        }
    }

    fn pump(&mut self) {
        let mut batch = Batch::new();
        while let Some(output) = self.own().machine.poll_output() {
            // Consecutive writes form one batch, which goes before any output that follows them.
            if !matches!(output, FleetsOutput::Persist(_)) {
                self.persist(take(&mut batch));
            }
            match output {
                FleetsOutput::Persist(write) => batch.push(Write::Fleet(write)),
                FleetsOutput::Send(to, message) => self.send_message(to, message),
                FleetsOutput::Notify(event) => self.on_event(event),
                FleetsOutput::Record(record) if record.node_id() == self.me => {}
                FleetsOutput::Record(record) => {
                    self.emit(Change::RecordFound { record, from: None })
                }
                FleetsOutput::Addresses(peer, direct) => {
                    if self.connections.addresses.is_news(peer, &direct) {
                        self.emit(Change::AddressesFound { peer, direct });
                    }
                }
                FleetsOutput::Doubt(peer) => self.doubt(peer),
                FleetsOutput::EpochReturned(epoch) => self.emit(Change::EpochReturned(epoch)),
                FleetsOutput::Found(request) => self.on_found(request),
                FleetsOutput::Roster(request, mut roster) => {
                    for entry in &mut roster.entries {
                        let local = self.newest_record(entry.membership.node_id()).cloned();
                        entry.record =
                            entry.record.take().into_iter().chain(local).max_by(Record::precedence);
                    }
                    self.finish(request, Ok(Answer::Roster(Box::new(roster))));
                }
            }
        }

        self.persist(batch);
    }

    /// Lets a caller that had no link to a draining member wait for its successor too.
    fn note_planned_stops(&mut self, listings: &[Listing]) {
        for Listing { member, presence, .. } in listings {
            if !presence.online && presence.draining == Some(true) {
                let ago = presence.last_seen.map_or_default(|at| self.now.wall.since(at));
                self.emit(Change::StopReported { peer: *member, ago });
            }
        }
    }

    fn send_message(&mut self, to: NodeId, mut message: FleetMessage) {
        let Some(&(link, _)) = self.fleets.up.get(&to) else { return };
        if !self.fleets.machine.may_send(self.now, to, &message) {
            return;
        }

        for listing in message.listings_mut() {
            let record = self
                .newest_record(listing.member)
                .filter(|_| privacy::may_learn(self, to, listing.member));
            listing.record = record.map(|record| record.bytes().to_vec().into());
            if !listing.presence.online
                && self.availability.has_just_drained(self.now.mono, listing.member)
            {
                listing.presence.draining = Some(true);
            }
        }

        let is_request = match &message {
            FleetMessage::About(
                _,
                Exchange::Find(..)
                | Exchange::List(..)
                | Exchange::Tagged(..)
                | Exchange::Apply(_)
                | Exchange::Suspect(_),
            ) => true,
            // A relay would otherwise probe all its members after each notice.
            FleetMessage::About(_, Exchange::Notices { notices, .. }) => {
                !notices.is_empty() && !self.settings.public
            }
            _ => false,
        };

        let mut bytes = message.encode();
        if bytes.len() > MESSAGE_BYTES_MAX - ENVELOPE_BYTES {
            // A page of the largest memberships and records has no room for long lists of targets.
            for listing in message.listings_mut() {
                listing.presence.down = None;
            }
            bytes = message.encode();
        }
        if bytes.len() > MESSAGE_BYTES_MAX - ENVELOPE_BYTES {
            // Nor has it room for their certificates. The receiver can look the records up.
            for listing in message.listings_mut() {
                listing.record = None;
            }
            bytes = message.encode();
        }

        if is_request {
            self.send_request(link, Message::Fleet(bytes));
        } else {
            self.send(link, Message::Fleet(bytes));
        }
    }
}

/// Returns whether a carrier can handle a message without a tick.
/// Every member sends these regularly.
fn is_routine(message: &FleetMessage) -> bool {
    match message {
        FleetMessage::FleetHello(hello) => !hello.reply && hello.memberships.is_empty(),
        FleetMessage::About(_, Exchange::Notices { notices, .. }) => notices.is_empty(),
        FleetMessage::About(_, exchange) => {
            matches!(
                exchange,
                Exchange::Find(..)
                    | Exchange::List(..)
                    | Exchange::Received(_)
                    | Exchange::Offer(_)
                    | Exchange::Addresses(_)
                    | Exchange::Want(..)
                    | Exchange::Tagged(..)
                    | Exchange::Resume(..)
                    | Exchange::Unwatch(_)
                    | Exchange::Suspect(_)
            )
        }
    }
}
