//! The links to peers, and which endpoints the main door accepts.
//!
//! `hello` authenticates a link, `messages` takes what arrives on it, `announcements` keeps the peer
//! up to date, `usage` decides whether it is in use, `schedule` says when it needs attention, and
//! `upkeep` probes it. `duplicates` keeps one of two links, and `moves` replaces one that has migrated.
//!
//! `watches` follows the records of peers, and `candidates` introduces the main doors. The
//! `address_book` knows where they are, and `addresses` fills it. `dial_backs` tests a peer's address,
//! and `lags` knows who is slow. This file has the state and closes links.

mod address_book;
mod addresses;
mod announcements;
mod candidates;
mod clock_skew;
mod dial_backs;
mod duplicates;
mod hello;
mod lags;
mod messages;
mod moves;
mod pace;
mod schedule;
mod upkeep;
mod usage;
mod versions;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{InstanceId, Mono, NodeId, Record, RelayRef, Wall};

use super::change::Change;
use super::context::{Context, Part};
use super::privacy;
use super::protocols::fleets;
use super::state::Setup;
use crate::deadlines::Deadlines;
use crate::io::{DialTarget, Door, Event, LinkId, Output, Reach, TrustState, Write};
use crate::limits::{LINK_STABLE, REPLACED_KEY_DRAIN};
use crate::links::admission::Admission;
use crate::links::rate::Bucket;
use crate::links::{Link, Links};
use crate::message::{ByeReason, Message, Network};
use address_book::AddressBook;
pub(crate) use candidates::own_candidates;
use clock_skew::ClockSkews;
pub(crate) use hello::own_hello;
pub(crate) use pace::crowd_delay;

/// The links, and what they have taught this agent about where its peers are.
#[derive(Default)]
pub(crate) struct Connections {
    pub links: Links,
    pub admission: Admission,
    pub doors: BTreeMap<NodeId, MainDoor>,
    pub addresses: AddressBook,
    pub last_seen: BTreeMap<NodeId, Wall>,
    pub clock_skews: ClockSkews,
    pub other_versions: versions::OtherVersions,
    /// When this agent was last behind with its own work.
    pub stalled_at: Option<Mono>,
    pub lags: lags::Lags,
    /// When a relay's node last lagged.
    pub relay_lagged_at: Option<Mono>,
    /// The run that this one has replaced, if it has shown since that it was still running.
    pub taken_over: Option<InstanceId>,
    /// The duplicates that may still deliver messages, each with the link that has stayed.
    closing: BTreeMap<LinkId, LinkId>,
    /// The peers that a change has named since the needs were last reviewed.
    changed: BTreeSet<NodeId>,
    /// The unrelated peers that have an ordinary link.
    strangers: BTreeSet<NodeId>,
    /// The links that their peers probe at the fast rate, and until when each counts.
    probers: Deadlines<LinkId>,
    /// A relay's budget for trying addresses that it has not seen, created on first use.
    unseen_dial_backs: Option<Bucket>,
    schedule: schedule::Schedule,
    watches: watches::Watches,
}

/// A trusted peer's main door as the peer reported it. Its addresses are in the address book.
#[derive(Clone, Debug)]
pub(crate) struct MainDoor {
    pub endpoint: InstanceId,
    pub relays: Vec<RelayRef>,
    pub network: Network,
    pub port_prediction: bool,
    /// When its endpoint or addresses last changed.
    pub since: Mono,
    /// Whether the peer was asking for a slower pace when its latest link ended.
    pub had_crowd: bool,
    /// When the peer said that it was stopping.
    pub stopped_at: Option<Mono>,
}

impl Connections {
    pub(super) fn new(Setup { stored, me, .. }: &mut Setup<'_>) -> Self {
        let of_peers = stored.last_addresses.extract_if(.., |(peer, _)| *peer != *me);
        Self {
            addresses: AddressBook::restore(of_peers),
            last_seen: stored.last_seen.drain(..).collect(),
            ..Self::default()
        }
    }

    /// Returns how to dial a peer's main door.
    pub(crate) fn target_of(&self, peer: NodeId, door: &MainDoor) -> DialTarget {
        let (relays, direct) = (door.relays.clone(), self.addresses.of_run(peer));
        DialTarget::Endpoint { endpoint: door.endpoint, from: Door::Main, relays, direct }
    }

    pub(crate) fn main_links(&self, peer: NodeId) -> impl Iterator<Item = &Link> {
        let endpoint = self.doors.get(&peer).map(|door| door.endpoint);
        self.links.of(peer).filter(move |link| link.local_main && Some(link.remote) == endpoint)
    }

    /// Returns the link between the main doors, or the most recently active one if there are two.
    pub(crate) fn main_link(&self, peer: NodeId) -> Option<&Link> {
        self.main_links(peer).max_by_key(|l| {
            (!l.liveness.is_suspected(), l.is_confirmed(), !l.needs_replacing(), l.liveness.heard)
        })
    }

    /// Returns the link that shows the peer to be ready for streams, and the door that takes them.
    pub(crate) fn link_for_streams(&self, peer: NodeId) -> Option<(&Link, &MainDoor)> {
        self.main_link(peer).filter(|link| link.is_confirmed()).zip(self.doors.get(&peer))
    }

    pub(crate) fn best_link(&self, peer: NodeId) -> Option<&Link> {
        self.links.best(peer, self.doors.get(&peer).map(|door| door.endpoint))
    }

    /// Returns the best link if protocols other than the DHT may use it.
    pub(crate) fn usable_link(&self, peer: NodeId) -> Option<&Link> {
        self.best_link(peer).filter(|link| link.is_usable())
    }

    /// Returns the peer that is authenticated on a link, and its endpoint.
    pub(crate) fn caller_on(&self, link: LinkId) -> Option<(NodeId, InstanceId)> {
        let link = self.links.link(link)?;
        Some((link.peer()?, link.remote))
    }

    /// Returns whether the peer is connected and answers anyone's lookups.
    pub(crate) fn is_public(&self, peer: NodeId) -> bool {
        self.links.of(peer).any(|link| link.proven.is_some_and(|proven| proven.public))
    }
}

impl Part for Context<'_, Connections> {
    fn on_change(&mut self, change: &Change) {
        if let Some(peer) = change.peer() {
            let Connections { links, changed, .. } = self.own();
            let ids = links.ids_of(peer);
            links.touched.extend(ids);
            changed.insert(peer);
        }

        match change {
            Change::Started => {
                let related = self.related();
                self.own().changed.extend(related);
            }
            Change::HelloVerified { link, identity } => self.on_proven(*link, *identity),
            Change::OwnInstanceGreeted { link, record } => self.dismiss_own_instance(*link, record),
            Change::PeerChanged(peer) => self.drop_duplicates(*peer),
            Change::GarbageReceived(link) => self.on_garbage(*link),
            Change::ClockSkewed { peer, offset_ms } => {
                self.report_clock_skew(Some(*peer), Some(*offset_ms))
            }
            Change::CloseLink(link, reason) => self.close(*link, *reason),
            Change::PromoteLink(link) => self.promote(*link),
            Change::DialSucceeded { dial, peer } => self.time_dial(*dial, *peer),
            Change::GoalsReviewed => self.review_needs(),
            Change::PeerNeeded(peer)
            | Change::RequestSent(peer)
            | Change::StreamPermitted { peer, .. } => self.use_links_of(*peer),
            Change::ProbePeer(peer) => self.put_on_trial(self.connections.links.ids_of(*peer)),
            Change::DoubtPeer(peer) => self.doubt_links_of(*peer),
            Change::NetworkChanged => self.put_on_trial(self.connections.links.ids()),
            Change::EndpointChanged { moved, .. } => {
                self.send_candidates_to_all();
                // A relay that has gone or returned shows up as a change of the endpoint.
                for seed in self.dialer.seed_peers().collect::<Vec<_>>() {
                    self.doubt_links_of(seed);
                }
                if *moved {
                    self.put_on_trial(self.connections.links.ids());
                }
            }
            Change::OwnRecordPublished => self.announce_record(),
            Change::DhtRoleChanged | Change::GossipRoleChanged => self.repeat_hellos(),
            // A grant can become a full one while trust stays mutual.
            Change::StatementsChanged(peer) if self.is_pairwise(*peer) => self.admit(*peer),
            Change::StatementsChanged(peer) => self.send_trust(*peer),
            Change::SendCandidates(peer) => self.send_candidates(*peer),
            Change::HostIntroduced { peer, candidates } => {
                self.set_door(*peer, *candidates.clone())
            }
            Change::CallerIntroduced { peer, endpoint } => self.note_endpoint(*endpoint, *peer),
            Change::AddressesFound { peer, direct } => self.on_addresses_found(*peer, direct),
            Change::RecordsSwept(deleted) => self.sweep_addresses(deleted),
            Change::PeerMoved(record) => self.on_moved(record),
            Change::KeyReplaced { record, was_stolen } => self.on_key_replaced(record, *was_stolen),
            Change::RecordAccepted { record, from } => self.on_record(record, *from),
            Change::TrustChanged { peer, from, to } => self.on_trust_changed(*peer, *from, *to),
            Change::ContactAdded(peer) => self.admit(*peer),
            Change::ContactDropped(peer) => self.forget_contact(*peer),
            Change::Superseded => self.redirect_to_successor(),
            Change::Stopped => self.close_all(self.connections.links.ids(), ByeReason::Stopping),
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.tick_links();
        let now = self.now.mono;
        for (endpoint, admitted) in self.own().admission.leave(now) {
            if admitted {
                self.output(Output::Expel { endpoint });
            }
        }
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let Connections { schedule, admission, watches, .. } = &self.connections;
        [schedule.due.next(), admission.deadline(), watches.deadline()].into_iter().flatten().min()
    }
}

impl Context<'_, Connections> {
    fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.own().links.link_mut(id)
    }

    fn send_record(&mut self, id: LinkId, record: &[u8]) {
        self.send(id, Message::Records(vec![record.to_vec().into()]));
    }

    /// Sends `Bye`, closes the link and removes it immediately.
    fn close(&mut self, link: LinkId, reason: ByeReason) {
        if self.connections.links.link(link).is_some() {
            self.send(link, Message::Bye(reason));
            self.output(Output::Close { link, reason });
            *self.counters().links_closed.entry(reason.label()).or_default() += 1;
            self.remove(link, reason.label().to_owned(), Some(reason));
        }
    }

    fn close_all(&mut self, links: Vec<LinkId>, reason: ByeReason) {
        for link in links {
            self.close(link, reason);
        }
    }

    fn close_for_violation(&mut self, link: LinkId, what: &str) {
        self.notify(Event::Misbehaviour { link, what: what.to_owned() });
        self.close(link, ByeReason::Protocol);
    }

    /// Forgets a link that has closed. `bye` is the reason that either side gave, if one did.
    pub(crate) fn remove(&mut self, id: LinkId, reason: String, bye: Option<ByeReason>) {
        self.own().probers.set(id, None);
        self.own().closing.retain(|closed, kept| *closed != id && *kept != id);

        let (now, Connections { links, admission, .. }) = (self.now, self.own());
        let Some(link) = links.remove(id) else { return };
        if !links.reaches(link.remote) {
            admission.on_link_gone(link.remote);
        }

        // Nobody was told of a link without a proven peer, so only its dial needs an answer.
        let Some(proven) = link.proven else {
            if let Some(dial) = link.dial {
                let is_refusal = bye.is_some_and(|reason| reason != ByeReason::Stopping);
                self.emit(if is_refusal {
                    Change::DialRefused(dial)
                } else {
                    Change::DialCutShort(dial)
                });
            }
            return;
        };

        let (peer, was_last) = (proven.peer, !links.is_connected(proven.peer));
        if !link.brief && !links.has_persistent(peer) {
            self.notify(Event::PeerDisconnected { peer, reason });
        }
        if let Some(door) = self.own().doors.get_mut(&peer) {
            door.had_crowd = !link.liveness.pace.is_zero();
            door.stopped_at = (bye == Some(ByeReason::Stopping)).then_some(now.mono);
        }

        let was_stable =
            now.mono.since(proven.at) >= LINK_STABLE && bye != Some(ByeReason::Stopping);
        self.emit(Change::LinkDown {
            link: id,
            peer,
            was_stable,
            was_last,
            had_bye: bye.is_some(),
        });

        // `last_seen` changes with every message, so it is saved only when the last link ends.
        if was_last && self.is_related(peer) {
            let at = self.connections.last_seen.get(&peer).copied().unwrap_or(now.wall);
            if !self.fleets.is_visitor(peer) {
                self.persist(vec![Write::LastSeen { peer, at }]);
            }
        } else if was_last {
            self.own().last_seen.remove(&peer);
        }
    }

    /// Records that an endpoint is the peer's, and opens the main door to it if the peer is admitted.
    fn note_endpoint(&mut self, endpoint: InstanceId, peer: NodeId) {
        let admitted = self.is_admitted(peer);
        if self.own().admission.note(endpoint, peer, admitted) {
            self.output(Output::Admit { endpoint, peer });
        }
    }

    /// Closes or opens the main door. Users and the peer hear of an end only after it has taken effect.
    fn on_trust_changed(&mut self, peer: NodeId, from: TrustState, to: TrustState) {
        if from == TrustState::Mutual {
            self.expel(peer);
        }
        self.notify(Event::TrustChanged { peer, from, to });
        if from == TrustState::Mutual {
            self.send_trust(peer);
            self.close_all(self.connections.links.ids_of(peer), ByeReason::Idle);
        } else if to == TrustState::Mutual && self.is_admitted(peer) {
            self.admit(peer);
        }
    }

    fn admit(&mut self, peer: NodeId) {
        self.use_links_of(peer);
        for endpoint in self.own().admission.admit(peer) {
            self.output(Output::Admit { endpoint, peer });
        }
        self.send_trust(peer);
        // The door opens before the peer learns where it is.
        self.take_offered_candidates(peer);
        self.send_candidates(peer);
    }

    fn expel(&mut self, peer: NodeId) {
        for endpoint in self.own().admission.expel(peer) {
            self.output(Output::Expel { endpoint });
        }
        self.own().doors.remove(&peer);
    }

    fn forget_contact(&mut self, peer: NodeId) {
        self.close_all(self.connections.links.ids_of(peer), ByeReason::Idle);
        self.expel(peer);
        self.own().admission.forget(peer);
        if !self.is_related(peer) {
            if !fleets::is_fellow(self, peer) {
                self.own().addresses.forget(peer);
            }
            self.own().last_seen.remove(&peer);
        }
    }

    /// Closes the links to a peer's previous instance.
    fn on_moved(&mut self, new: &Record) {
        let (now, peer) = (self.now.mono, new.node_id());
        let Connections { links, admission, doors, .. } = self.own();
        doors.remove(&peer);
        admission.drain(now, peer, new.instance, |endpoint| links.reaches(endpoint));
        let stale = links.of(peer).filter(|l| l.proven.is_some_and(|p| p.instance != new.instance));
        for id in stale.map(|link| link.id).collect::<Vec<_>>() {
            self.send_record(id, new.bytes());
            self.close(id, ByeReason::Superseded);
        }
    }

    /// Disconnects every instance of a peer so far. None has the new key, or it would be known.
    fn on_key_replaced(&mut self, new: &Record, was_stolen: bool) {
        let (now, peer) = (self.now.mono, new.node_id());
        self.own().doors.remove(&peer);
        let until = if was_stolen { now } else { now.after(REPLACED_KEY_DRAIN) };
        self.own().admission.replace(peer, until);
        if was_stolen {
            self.output(Output::Sever { peer });
            // A dial of the thief's addresses would show him ours.
            if self.own().addresses.forget(peer) {
                self.persist(vec![Write::LastAddresses { peer, direct: Vec::new() }]);
            }
        }
        for id in self.connections.links.ids_of(peer) {
            self.send_record(id, new.bytes());
            self.close(id, ByeReason::Superseded);
        }
    }

    /// Updates a peer's location on its links, and forwards its new record to those who watch it.
    fn on_record(&mut self, record: &Record, from: Option<LinkId>) {
        let peer = record.node_id();

        // A link to the former address may still look alive.
        if self.on_addresses_published(record) {
            self.doubt_links_of(peer);
        }

        for id in self.connections.links.ids_of(peer) {
            let is_current =
                |l: &&mut Link| l.proven.is_some_and(|p| p.instance == record.instance);
            if let Some(link) = self.link_mut(id).filter(is_current) {
                link.place = Some(Reach::of(record));
            }
        }
        let links = &self.connections.links;
        let mut watchers: Vec<&Link> = links.watchers_of(peer).collect();
        if record.is_retirement() {
            // A retired identity has no instance that could tell each of its relays.
            watchers.extend(links.public().filter(|link| !link.watches.contains(&peer)));
        }
        let may_learn = |watcher| {
            watcher != peer && (record.direct.is_empty() || privacy::may_learn(self, watcher, peer))
        };
        watchers.retain(|link| Some(link.id) != from && link.peer().is_none_or(may_learn));
        for id in watchers.into_iter().map(|link| link.id).collect::<Vec<_>>() {
            self.send_record(id, record.bytes());
        }
    }

    /// Shows everyone the newer instance. Links to trusted peers stay open briefly to drain streams.
    fn redirect_to_successor(&mut self) {
        let Some(newer) = self.instance.own.superseded().cloned() else { return };
        for id in self.connections.links.ids() {
            self.send_record(id, newer.bytes());
            if !self.connections.caller_on(id).is_some_and(|(peer, _)| self.is_admitted(peer)) {
                self.close(id, ByeReason::Idle);
            }
        }
    }
}
