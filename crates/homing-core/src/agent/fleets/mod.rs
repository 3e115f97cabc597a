//! Connects [`crate::fleets`] to the agent.
//!
//! `access` combines memberships with pairwise trust, `contacts` admits and disconnects members, and
//! `lookups` resolves them for commands.

mod access;
mod contacts;
mod lookups;

use std::collections::{BTreeMap, BTreeSet};

use homing_base::fleet::{FleetId, Ledger};
use homing_base::{IdentityKey, Mono, NodeId, Now, Record};

use super::Agent;
use super::protocols::Protocol;
use crate::audit::entry::{Fact, FleetFact};
use crate::fleets::limits::{MEMBERS_CACHED_MAX, STARTUP};
use crate::fleets::wire::FleetMessage;
use crate::fleets::{Fleets, FleetsOutput, Interest, PeerInfo};
use crate::io::{
    Answer, Batch, Event, FleetChange, FleetCommand, FleetEvent, FleetView, LinkId, RequestId,
    RosterEntry, Settings, Write,
};
use crate::message::Message;

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Fleet(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_fleet_message,
    on_peer: None,
    tick: Agent::tick_fleets,
    next_wakeup: Agent::fleets_deadline,
};

/// The agent's fleet state.
pub(super) struct FleetState {
    pub(super) machine: Fleets,
    /// The peers that the protocol considers connected, with their link and whether they are seeds.
    up: BTreeMap<NodeId, (LinkId, bool)>,
    contacts: BTreeMap<NodeId, contacts::Contact>,
    /// The peers with open streams.
    in_use: BTreeSet<NodeId>,
    commands: BTreeMap<RequestId, lookups::MemberCommand>,
    /// The time until which a relay or seed is expected to connect.
    startup_ends: Mono,
}

impl FleetState {
    pub(super) fn new(
        settings: &Settings,
        key: &IdentityKey,
        rows: &BTreeMap<Vec<u8>, Vec<u8>>,
        now: Now,
    ) -> Box<Self> {
        let mut machine = Fleets::new(now, key.clone(), settings.public, settings.software.clone());
        machine.restore(now, rows);
        machine.handle_wakeup(now);
        Box::new(Self {
            machine,
            up: BTreeMap::new(),
            contacts: BTreeMap::new(),
            in_use: BTreeSet::new(),
            commands: BTreeMap::new(),
            startup_ends: now.mono.after(STARTUP),
        })
    }
}

impl Agent {
    /// Describes the fleets that this agent has joined or administers.
    #[must_use]
    pub fn fleets(&self, now: Now) -> Vec<FleetView> {
        self.fleets.machine.views(now)
    }

    /// Returns the ledger of a fleet that this node is involved in or carries.
    #[must_use]
    pub fn fleet_ledger(&self, fleet: FleetId) -> Option<&Ledger> {
        self.fleets.machine.ledger(fleet)
    }

    /// Lists an identity's valid memberships, including those in fleets that this node only carries.
    #[must_use]
    pub fn memberships(&self, now: Now, peer: NodeId) -> Vec<RosterEntry> {
        self.fleets.machine.memberships(now, peer)
    }

    pub(super) fn on_fleet_command(&mut self, now: Now, request: RequestId, command: FleetCommand) {
        let active = self.check_active();
        let FleetState { machine, in_use, startup_ends, .. } = &mut *self.fleets;
        let changed = match command {
            FleetCommand::Join { token, ephemeral } => {
                *startup_ends = now.mono.after(STARTUP);
                let name = self.settings.name.clone();
                let joined = active.and_then(|()| machine.join(now, &token, name, ephemeral));
                if joined.is_ok() {
                    token.relays.into_iter().for_each(|relay| self.add_relay_seed(relay));
                }
                joined
            }
            FleetCommand::Leave(fleet) => active.map(|()| machine.leave(fleet)),
            FleetCommand::Publish(notices) => active.and_then(|()| machine.publish(now, notices)),
            FleetCommand::Roster { fleet, after } => match machine.list(now, request, fleet, after)
            {
                Ok(()) => return self.pump_fleets(now),
                Err(failure) => Err(failure),
            },
            FleetCommand::InUse(peers) => {
                *in_use = peers.into_iter().collect();
                Ok(false)
            }
        };
        self.tick_fleets(now);
        self.reply(request, changed.map(|changed| Answer::Done { changed }));
    }

    /// Passes the memberships in a verified record to the protocol.
    pub(super) fn learn_memberships(&mut self, now: Now, record: &Record, interest: Interest) {
        self.fleets.machine.handle_record(now, record, interest);
        self.dirty |= self.fleets.machine.has_output();
    }

    /// Tells the protocol that a peer's new instance has replaced the one it was talking to.
    pub(super) fn on_member_moved(&mut self, now: Now, peer: NodeId) {
        self.fleets.up.remove(&peer);
        self.fleets.machine.handle_move(now, peer);
    }

    fn on_fleet_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        let Ok(message) = FleetMessage::decode(bytes) else { return self.on_garbage(now, id) };
        self.dirty = true;
        let is_hello = matches!(message, FleetMessage::FleetHello(_));
        if is_hello && self.links.link(id).is_some_and(|link| link.brief) {
            // The peer has started to use a DHT-only link for other traffic.
            self.promote_link(now, id, peer);
        }
        self.sync_fleet_peer(now, peer);
        self.fleets.machine.handle_message(now, peer, message);
        self.pump_fleets(now);
        if is_hello && self.is_contact(peer) {
            // The peer ignored candidates that were sent before it accepted our membership.
            self.resend_candidates(now, peer);
        }
    }

    /// Reports a peer's link to the protocol, staying on the same link for as long as it works.
    fn sync_fleet_peer(&mut self, now: Now, peer: NodeId) {
        let before = self.fleets.up.get(&peer).copied();
        let usable =
            self.links.of(peer).filter(|link| !link.brief && link.last_sent.record.is_some());
        let best = usable.max_by_key(|link| {
            (!link.liveness.is_suspected(), before.is_some_and(|(id, _)| id == link.id))
        });
        let Some(link) = best else {
            self.fleets.up.remove(&peer);
            return self.fleets.machine.handle_peer_down(now, peer);
        };
        let seed = !self.seeds_of(peer).is_empty();
        if before != Some((link.id, seed)) {
            let info =
                PeerInfo { seed, public: self.is_neighbour(peer), software: link.software.clone() };
            self.fleets.up.insert(peer, (link.id, seed));
            self.fleets.machine.handle_peer_up(peer, info);
        }
    }

    /// Sends a hello to the peers whose links are new.
    pub(super) fn sync_fleet_peers(&mut self, now: Now) {
        let linked =
            (!self.fleets.machine.is_empty()).then(|| self.links.peers()).into_iter().flatten();
        let peers: BTreeSet<NodeId> = linked.chain(self.fleets.up.keys().copied()).collect();
        peers.into_iter().for_each(|peer| self.sync_fleet_peer(now, peer));
        self.pump_fleets(now);
    }

    fn tick_fleets(&mut self, now: Now) {
        self.fleets.machine.handle_wakeup(now);
        self.sync_fleet_peers(now);
        self.review_contacts(now);
        self.advance_member_commands(now);
        self.pump_fleets(now);
        self.update_own_memberships(now);
    }

    /// Sets the memberships for this agent's next record.
    pub(super) fn update_own_memberships(&mut self, now: Now) {
        self.own.memberships = self.fleets.machine.own(now).cloned().collect();
    }

    fn fleets_deadline(&self) -> Option<Mono> {
        let (now, state) = (self.last, &self.fleets);
        let is_waiting = !state.machine.is_empty() || !state.commands.is_empty();
        let all = [
            state.machine.has_output().then_some(now.mono),
            state.machine.next_wakeup(now),
            Some(state.startup_ends).filter(|at| is_waiting && *at > now.mono),
            state.commands.values().map(lookups::MemberCommand::deadline).min(),
            self.contacts_deadline(now),
        ];
        all.into_iter().flatten().min()
    }

    fn pump_fleets(&mut self, now: Now) {
        let mut batch = Batch::new();
        while let Some(output) = self.fleets.machine.poll_output() {
            if !matches!(output, FleetsOutput::Persist(_)) {
                self.persist(std::mem::take(&mut batch));
            }
            match output {
                FleetsOutput::Persist(write) => batch.push(Write::Fleet(write)),
                FleetsOutput::Send(to, message) => self.send_fleet_message(to, message),
                FleetsOutput::Notify(event) => self.on_fleet_event(now, event),
                FleetsOutput::Record(record) if record.node_id() == self.me => {}
                FleetsOutput::Record(record) => self.accept_record(now, *record, None),
                FleetsOutput::Found(request) => self.resume_member_command(now, request),
                FleetsOutput::Roster(request, mut roster) => {
                    for entry in &mut roster.entries {
                        let local = self.newest_record(entry.membership.node_id()).cloned();
                        entry.record =
                            entry.record.take().into_iter().chain(local).max_by(Record::precedence);
                    }
                    self.reply(request, Ok(Answer::Roster(Box::new(roster))));
                }
            }
        }
        self.persist(batch);
    }

    fn send_fleet_message(&mut self, to: NodeId, mut message: FleetMessage) {
        for listing in message.listings_mut() {
            listing.record =
                self.newest_record(listing.member).map(|record| record.bytes().to_vec().into());
        }
        if let Some(&(link, _)) = self.fleets.up.get(&to) {
            self.send(link, Message::Fleet(message.encode()));
        }
    }

    fn newest_record(&self, node: NodeId) -> Option<&Record> {
        if node == self.me {
            return self.own.record();
        }
        self.known
            .record(node)
            .into_iter()
            .chain(self.gossiped(&node))
            .max_by(|a, b| a.precedence(b))
    }

    fn on_fleet_event(&mut self, now: Now, event: FleetEvent) {
        let FleetEvent { fleet, name, change } = &event;
        let fact = FleetFact {
            fleet: fleet.0,
            name: name.to_string(),
            event: change.label().into(),
            subject: change.subject(),
            detail: change.to_string(),
        };
        self.audit(now, Fact::Fleet(fact));
        let joined = matches!(change, FleetChange::Admitted { member, .. } if *member == self.me);
        if joined || matches!(change, FleetChange::Delegated { .. } | FleetChange::Rotated { .. }) {
            // The memberships in records that arrived earlier could not be checked then.
            let known =
                self.known.ids().filter_map(|id| self.known.record(id)).take(MEMBERS_CACHED_MAX);
            let records: Vec<_> =
                known.cloned().chain(self.gossip_records(None, MEMBERS_CACHED_MAX)).collect();
            records
                .iter()
                .for_each(|record| self.learn_memberships(now, record, Interest::Incidental));
        }
        self.notify(Event::Fleet(event));
    }
}
