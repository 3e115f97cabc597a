//! Decides when to ask the local network for a silent peer, and whom to answer there.
//!
//! A note only becomes a lead. The link that follows is authenticated and judged like any other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use homing_types::fleet::{FleetError, Membership};
use homing_types::limits::{CLOCK_SKEW_MAX, DIRECT_ADDRESSES_MAX};
use homing_types::rate::Bucket;
use homing_types::{Certificate, Generation, Mono, NodeId, PublicKey, Record};
use tracing::debug;

use super::{Dialer, SeedTarget};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::locality::{self, own_addresses};
use crate::agent::state::Setup;
use crate::deadlines::Deadlines;
use crate::io::{DialTarget, Door, LanRequest, Output, PeerHint, Write};
use crate::lan::{ADDRESSES_MAX, Note};
use crate::limits::{
    LAN_NOTES_BURST, LAN_NOTES_PER_MINUTE, LAN_NOTES_SEEN_MAX, LAN_PAUSE_MAX, LAN_SILENCE,
};
use crate::links::redial::Goal;

/// The searches on the local network.
#[derive(Default)]
pub(super) struct Lan {
    /// The silent peers, each with the number of questions so far.
    pub searches: BTreeMap<NodeId, u32>,
    /// When each is asked for next.
    pub due: Deadlines<NodeId>,
    /// The notes that were accepted, until they are too old to be replayed.
    seen: Deadlines<(NodeId, u64)>,
    /// The budgets for questions and for answers, created on first use.
    budgets: [Option<Bucket>; 2],
    /// The addresses that this agent has had, newest first. Its tokens may name any of them.
    history: Vec<SocketAddr>,
    has_lost_address: bool,
    has_peer_elsewhere: bool,
    is_listening: bool,
}

impl Lan {
    pub(super) fn new(setup: &Setup<'_>) -> Self {
        let Setup { stored, me, .. } = setup;
        let saved = stored.last_addresses.iter().find(|(node, _)| node == me).map(|(_, all)| all);
        let published = stored.own_record.as_ref().map(|record| &record.direct);
        Self { history: saved.or(published).cloned().unwrap_or_default(), ..Self::default() }
    }
}

impl Context<'_, Dialer> {
    pub(super) fn note_change_for_lan(&mut self, change: &Change) {
        if !self.settings.multicast_dns {
            return;
        }
        self.note_places(change);

        let soon = self.now.mono.after(LAN_SILENCE);
        let Dialer { lan, leads, .. } = self.own();
        match change {
            Change::PeerNeeded(peer) => {
                lan.due.set(*peer, lan.due.get(peer).map(|at| at.min(soon)));
            }
            Change::LinkUp { peer, .. } => self.end_search(*peer),
            // A dial of a thief's addresses would show him ours.
            Change::KeyReplaced { record, .. } => {
                leads.entry(record.node_id()).and_modify(|lead| lead.nearby = None);
            }
            Change::NetworkChanged | Change::EndpointChanged { moved: true, .. } => {
                lan.is_listening = false;
                for (peer, questions) in &mut lan.searches {
                    *questions = 0;
                    lan.due.set(*peer, lan.due.get(peer).map(|at| at.min(soon)));
                }
            }
            Change::EndpointChanged { .. } => lan.is_listening = false,
            _ => {}
        }
    }

    fn note_places(&mut self, change: &Change) {
        let is_elsewhere = |peer: &NodeId| locality::is_elsewhere(self, *peer);
        let is_found = match change {
            Change::Started => self.connections.addresses.peers().any(|peer| is_elsewhere(&peer)),
            Change::PeerChanged(peer) | Change::AddressesFound { peer, .. } => is_elsewhere(peer),
            Change::EndpointChanged { .. } => return self.extend_history(),
            _ => false,
        };
        self.own().lan.has_peer_elsewhere |= is_found;
    }

    fn extend_history(&mut self) {
        let mut direct = own_addresses(self).to_vec();
        direct.retain(|own| !own.ip().is_loopback());
        let mut lost = self.dialer.lan.history.clone();
        lost.retain(|old| !old.ip().is_loopback() && !direct.contains(old));
        self.own().lan.has_lost_address = !lost.is_empty();
        // One lost address always has room, so that the next run knows of the loss.
        direct.truncate(DIRECT_ADDRESSES_MAX - 1);
        direct.extend(lost);
        direct.truncate(DIRECT_ADDRESSES_MAX);
        if direct != self.dialer.lan.history {
            self.own().lan.history.clone_from(&direct);
            self.persist(vec![Write::LastAddresses { peer: self.me, direct }]);
        }
    }

    /// Plans to ask for the peer of a goal that is being attempted, in case it stays silent.
    pub(super) fn plan_search(&mut self, goal: Goal) {
        let Some(peer) = self.dialer.peer_to_find(goal) else { return };
        if !self.dialer.lan.searches.contains_key(&peer) && self.key_to_ask(peer).is_some() {
            self.plan_question(peer, 0, self.now.mono.after(LAN_SILENCE));
        }
    }

    fn plan_question(&mut self, peer: NodeId, questions: u32, at: Mono) {
        self.own().lan.searches.insert(peer, questions);
        self.own().lan.due.set(peer, Some(at));
    }

    fn end_search(&mut self, peer: NodeId) {
        self.own().lan.searches.remove(&peer);
        self.own().lan.due.set(peer, None);
    }

    pub(super) fn review_lan(&mut self) {
        if !self.dialer.lan.is_listening && self.may_use_lan() && self.may_be_sought() {
            self.own().lan.is_listening = true;
            self.output(Output::Lan(LanRequest::Listen));
        }
        let now = self.now.mono;
        for peer in self.own().lan.due.take_due(now) {
            match self.key_to_ask(peer) {
                Some(key) => self.ask_lan(peer, key),
                None => self.end_search(peer),
            }
        }
    }

    fn may_use_lan(&self) -> bool {
        self.settings.multicast_dns
            && self.is_active()
            && own_addresses(self).iter().any(|own| !own.ip().is_loopback())
    }

    /// Joining a group is itself multicast, so an agent listens only if another host may look for
    /// it. Nobody knows where the holders of a token are, but they ask only once its address is stale.
    fn may_be_sought(&self) -> bool {
        let has_moved = self.dialer.lan.has_lost_address || self.settings.may_have_moved;
        self.knows_other_host() || (has_moved && self.fleets.machine.ids(None).next().is_some())
    }

    fn knows_other_host(&self) -> bool {
        self.dialer.lan.has_peer_elsewhere
            || self.instance.relays().iter().any(|relay| !locality::is_relay_here(self, relay))
    }

    /// Returns the key to encrypt a question to, if the peer should be asked for.
    fn key_to_ask(&self, peer: NodeId) -> Option<PublicKey> {
        if !self.may_use_lan()
            || peer == self.me
            || !self.dialer.needs(peer)
            || self.connections.links.carries(peer)
        {
            return None;
        }
        let known = self.directory.known.record(peer);
        let record = self.tickets_of(peer).chain(known).max_by(|a, b| a.precedence(b));
        let is_writer = self.tickets_of(peer).next().is_some()
            && self.fleets.machine.credentials().next().is_some()
            && self.fleets.machine.claims_of(peer).next().is_none();
        let may_ask = (is_writer || self.is_trusted_on_lan(peer))
            && !self.has_relay_to(record)
            && self.may_be_nearby(peer, record);
        may_ask.then(|| self.signing_key_of(peer, record))?
    }

    fn tickets_of(&self, peer: NodeId) -> impl Iterator<Item = &Record> {
        self.dialer.seeds.iter().filter_map(move |seed| match &seed.target {
            SeedTarget::Hint(PeerHint::Ticket { record, .. }) if seed.peer == Some(peer) => {
                Some(&**record)
            }
            _ => None,
        })
    }

    fn is_trusted_on_lan(&self, peer: NodeId) -> bool {
        self.has_handshake(peer) || self.fleets.machine.place_of(self.now, peer).is_some()
    }

    /// While this agent's relay works, a silent peer that has relays is taken to be off.
    fn has_relay_to(&self, record: Option<&Record>) -> bool {
        self.instance.facts.as_ref().is_some_and(|it| it.online && !it.relays.is_empty())
            && record.is_none_or(|record| !record.relays.is_empty())
    }

    fn may_be_nearby(&self, peer: NodeId, record: Option<&Record>) -> bool {
        let known = self.connections.addresses.all(peer);
        let last = Some(&known).filter(|it| !it.is_empty());
        let published = record.map(|record| &record.direct).filter(|it| !it.is_empty());
        let (addresses, is_here) = match (last, published) {
            (Some(last), _) => (last, locality::loopback_of(self, peer).is_some()),
            (None, Some(published)) => (published, locality::are_own(self, published)),
            // Only the relay that is gone has known where it is.
            (None, None) => return self.knows_other_host(),
        };
        // A new router can bring a new prefix.
        let mut own = own_addresses(self).iter().chain(&self.dialer.lan.history);
        !is_here && own.any(|own| addresses.iter().any(|it| locality::is_nearby(it.ip(), own.ip())))
    }

    /// A record with a working key is kept after it has expired, so without one the root signs.
    fn signing_key_of(&self, peer: NodeId, record: Option<&Record>) -> Option<PublicKey> {
        if let Some(record) = record {
            return signing_key(record.public_key, record.certificate());
        }
        let statement = self.statements.trust.pair(peer).and_then(|pair| pair.theirs.as_ref());
        let membership = self.fleets.machine.claims_of(peer).next();
        statement.map(|it| it.from).or(membership.map(|it| it.member))
    }

    fn ask_lan(&mut self, peer: NodeId, key: PublicKey) {
        let questions = self.dialer.lan.searches.get(&peer).copied().unwrap_or_default();
        let pause = LAN_SILENCE.saturating_mul(2_u32.saturating_pow(questions)).min(LAN_PAUSE_MAX);
        let next = self.now.mono.after(self.rng().jitter(pause));
        self.plan_question(peer, questions.saturating_add(1), next);
        let id = self.rng().token();
        let membership = self.credential_for(peer, questions).map(|it| it.bytes().to_vec().into());
        if self.send_note(peer, key, &Note { membership, ..self.own_note(id) }) {
            self.with_goal(Goal::Peer(peer), |redial| {
                redial.tried.insert("multicast DNS on the local network".to_owned());
            });
        }
    }

    /// Chooses the membership to show. If the peer's fleet is unknown, they take turns.
    fn credential_for(&self, peer: NodeId, turn: u32) -> Option<&Membership> {
        let machine = &self.fleets.machine;
        let shared = machine.place_of(self.now, peer).map(Membership::fleet);
        let fits = |own: &&Membership| shared.is_none_or(|fleet| own.fleet() == fleet);
        let fitting: Vec<_> = machine.credentials().filter(fits).collect();
        fitting.get((turn as usize).checked_rem(fitting.len())?).copied()
    }

    fn own_note(&self, id: u64) -> Note {
        Note {
            from: self.key.public(),
            id,
            is_answer: false,
            issued: self.now.wall,
            endpoint: self.settings.main,
            direct: own_addresses(self).iter().take(ADDRESSES_MAX).copied().collect(),
            membership: None,
        }
    }

    /// Returns whether the budget allowed it.
    fn send_note(&mut self, peer: NodeId, to: PublicKey, note: &Note) -> bool {
        let (now, id, is_answer) = (self.now.mono, note.id, note.is_answer);
        let full = || Bucket::new(now, LAN_NOTES_BURST, LAN_NOTES_PER_MINUTE);
        if !self.own().lan.budgets[usize::from(is_answer)].get_or_insert_with(full).take(now) {
            return false;
        }
        debug!(peer = %peer.fmt_short(), is_answer, "note to the local network");
        let note = note.sign(&self.key, peer);
        self.output(Output::Lan(LanRequest::Send { to, id, is_answer, note }));
        true
    }

    /// Takes a note as a lead to its sender, and answers a question.
    pub(super) fn on_note(&mut self, bytes: &[u8], source: IpAddr) {
        let Some((note, certificate)) = Note::verify(bytes, self.me) else { return };
        let (peer, certificate) = (note.from.node_id(), certificate.as_ref());
        let is_welcome = self.may_use_lan()
            && peer != self.me
            && Generation::of(certificate) >= self.directory.known.generation(peer)
            && !self.directory.known.is_retired(peer)
            && if note.is_answer {
                self.dialer.lan.searches.contains_key(&peer)
            } else {
                self.is_trusted_on_lan(peer) || self.shows_membership(&note)
            };
        if !is_welcome || !self.take_once(&note) {
            return;
        }
        if let Some(key) = signing_key(note.from, certificate).filter(|_| !note.is_answer) {
            self.send_note(peer, key, &Note { is_answer: true, ..self.own_note(note.id) });
        }
        let door = door_of(note, source);
        if self.lead(peer).nearby.replace(door.clone()) != Some(door) {
            self.follow_lead(peer);
        }
    }

    /// A member that waits to be counted or renewed needs a link for just that.
    fn shows_membership(&self, note: &Note) -> bool {
        let shown = note.membership.as_ref().and_then(|bytes| Membership::parse(bytes).ok());
        let Some(shown) = shown.filter(|it| it.member == note.from) else { return false };
        let (machine, now) = (&self.fleets.machine, self.now.wall);
        let fleet = machine.ids(None).find(|id| *id == shown.fleet());
        fleet.and_then(|id| machine.ledger(id)).is_some_and(|ledger| {
            matches!(ledger.check(now, &shown), Ok(()) | Err(FleetError::Uncounted))
                || ledger.can_return(now, &shown)
        })
    }

    /// Returns whether a note is new. Otherwise a listener could replay one to recognise this agent.
    fn take_once(&mut self, note: &Note) -> bool {
        let (now, key) = (self.now, (note.from.node_id(), note.id));
        let skew = now.wall.since(note.issued).max(note.issued.since(now.wall));
        let seen = &mut self.own().lan.seen;
        seen.take_due(now.mono);
        if skew > CLOCK_SKEW_MAX || seen.get(&key).is_some() {
            return false;
        }
        if seen.keys().len() >= LAN_NOTES_SEEN_MAX {
            seen.pop_due(Mono::MAX);
        }
        seen.set(key, Some(now.mono.after(2 * CLOCK_SKEW_MAX)));
        true
    }
}

fn signing_key(root: PublicKey, certificate: Option<&Certificate>) -> Option<PublicKey> {
    certificate.map_or(Some(root), |certificate| certificate.working_key_of(&root))
}

/// Adds the packet's source, because a host can have more addresses than a note has room for. With
/// IPv6 that source is link-local, and cannot be dialled.
fn door_of(Note { endpoint, mut direct, .. }: Note, source: IpAddr) -> DialTarget {
    let port = direct.iter().find(|it| it.is_ipv4() && source.is_ipv4()).map(SocketAddr::port);
    let source = port.map(|port| SocketAddr::new(source, port)).filter(|it| !direct.contains(it));
    direct.extend(source);
    DialTarget::Endpoint { endpoint, from: Door::Main, relays: Vec::new(), direct }
}
