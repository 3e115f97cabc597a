//! Fallback NAT traversal for peers that ordinary hole punching left on a relay.
//!
//! ```text
//! Port prediction: one NAT is symmetric
//!   easy: Measure, Offer ──► hard: Fan from 256 sockets, Ready ──► easy: Knock at 2,048 random ports
//! Hop-limited punch: neither is, but early packets have spoiled the mappings
//!   initiator: Measure, Offer ──► responder: Measure, Fan from that socket, Accept ──► initiator: Fan
//! Once a port pair is found
//!   the side that dialled: Through {entry} ──► the other: Show, so that iroh tries the new path
//! ```
//! One attempt runs at a time, only with a trusted peer in [`Ports::pairs`], and it counts against
//! the hourly [`limits`] before anything is sent. Probes go only to an IPv4 address that the peer
//! also lists among its candidates; for port prediction that address must be public.
//!
//! Sources: RFC 4787; [D. Anderson, "How NAT traversal works"](https://tailscale.com/blog/how-nat-traversal-works).
//! Messages are in [`wire`]; sockets, probes and the forwarder belong to the transport.

pub mod limits;
#[cfg(test)]
mod tests;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use homing_types::{InstanceId, Mono, NodeId, ip};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::io::{PortCounts, PortEvent, PortRequest};
use limits::{
    ANSWER_MAX, ATTEMPTS_PER_HOUR, ATTEMPTS_PER_PEER_AND_HOUR, GOOD_PATH, HOUR, PORT_MIN,
    PREPARE_MAX, PUNCHES_PER_HOUR, PUNCHES_PER_PEER_AND_HOUR, RELAYED_FOR, RETRY, RETRY_DECLINED,
    WORK_MAX,
};
use wire::{Accept, ForwarderReady, Offer, PortMessage, Ready};

/// This node's role in an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Only the peer's NAT is symmetric, so this node makes the offer.
    Easy,
    /// Only the local NAT is symmetric.
    Hard,
    /// Neither NAT is symmetric, and this node has the lower ID.
    Initiator,
    /// Neither NAT is symmetric, and this node has the higher ID.
    Responder,
}

impl Role {
    /// Returns whether the attempt guesses ports instead of probing a known one.
    fn guesses(self) -> bool {
        matches!(self, Self::Easy | Self::Hard)
    }

    fn offers(self) -> bool {
        matches!(self, Self::Easy | Self::Initiator)
    }

    /// Checks a probe target. Guessing resembles a port scan, so it excludes private networks.
    fn may_probe(self, ip: Ipv4Addr) -> bool {
        if self.guesses() { ip::is_public(ip.into()) } else { ip::is_routable(ip) }
    }
}

/// A peer that is eligible for an attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pair {
    pub role: Role,
    /// When the relayed link came up.
    pub since: Mono,
    /// The peer's main door.
    pub endpoint: InstanceId,
    /// We dialled the link.
    pub dialled: bool,
    /// The peer's candidate addresses.
    pub named: BTreeSet<Ipv4Addr>,
}

impl Pair {
    fn allows(&self, at: SocketAddrV4) -> bool {
        self.named.contains(at.ip()) && self.role.may_probe(*at.ip()) && at.port() >= PORT_MIN
    }
}

/// An action for the agent to perform, in order.
#[derive(Debug, PartialEq)]
pub(crate) enum PortsOutput {
    /// Sends a message to the peer.
    Send(NodeId, PortMessage),
    /// Passes a request to the transport.
    Request(PortRequest),
}

#[derive(Debug)]
struct Attempt {
    id: u64,
    peer: NodeId,
    pair: Pair,
    stage: Stage,
    ends: Mono,
    /// The peer's entry address, if it finished first.
    entry: Option<SocketAddrV4>,
}

#[derive(Debug, PartialEq)]
enum Stage {
    Preparing,
    Offered([u8; 32]),
    /// The responder is measuring its socket to answer this offer.
    Accepting(Offer),
    Working,
}

#[derive(Debug)]
struct Open {
    peer: NodeId,
    since: Mono,
    /// The peer dialled the link and has not sent its entry address yet.
    awaits_entry: bool,
}

#[derive(Debug, Default)]
struct RetryState {
    failures: u32,
    next: Mono,
}

/// The state machine that schedules and negotiates attempts.
pub(crate) struct Ports {
    pairs: BTreeMap<NodeId, Pair>,
    retries: BTreeMap<NodeId, RetryState>,
    current: Option<Attempt>,
    open: BTreeMap<u64, Open>,
    /// The last known endpoint and addresses of each eligible peer.
    named: BTreeMap<NodeId, (InstanceId, BTreeSet<Ipv4Addr>)>,
    /// Attempts made in the last hour.
    recent: VecDeque<(Mono, NodeId, Role)>,
    out: VecDeque<PortsOutput>,
    counts: PortCounts,
    rng: ChaCha8Rng,
}

impl Ports {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self {
            pairs: BTreeMap::new(),
            retries: BTreeMap::new(),
            current: None,
            open: BTreeMap::new(),
            named: BTreeMap::new(),
            recent: VecDeque::new(),
            out: VecDeque::new(),
            counts: PortCounts::default(),
            rng: ChaCha8Rng::from_seed(seed),
        }
    }

    pub(crate) fn counts(&self) -> PortCounts {
        self.counts
    }

    pub(crate) fn poll_output(&mut self) -> Option<PortsOutput> {
        self.out.pop_front()
    }

    /// Updates the eligible peers, cancels an obsolete or overdue attempt, and starts the next one.
    pub(crate) fn maintain(&mut self, now: Mono, mut pairs: BTreeMap<NodeId, Pair>) {
        // Ordinary hole punching needs no forwarder, so it gets a head start after every fallback.
        for (peer, pair) in pairs.iter_mut().filter(|(_, pair)| !pair.role.guesses()) {
            pair.since = pair.since.max(self.pairs.get(peer).map_or(now, |known| known.since));
        }
        self.pairs = pairs;
        self.notice_moves();
        if let Some(attempt) = &self.current {
            if !self.pairs.contains_key(&attempt.peer) {
                self.give_up(now, false);
            } else if attempt.ends <= now {
                self.give_up(now, true);
            }
        }
        self.forget_old(now);
        if self.current.is_none()
            && let Some(peer) = self.due(now)
        {
            self.begin(now, peer);
        }
    }

    /// Forgets earlier results for peers that have restarted or changed networks.
    fn notice_moves(&mut self) {
        for (peer, pair) in &self.pairs {
            let before = self.named.insert(*peer, (pair.endpoint, pair.named.clone()));
            if before
                .is_some_and(|(endpoint, named)| endpoint != pair.endpoint || named != pair.named)
            {
                self.retries.remove(peer);
                self.open.retain(|_, open| open.peer != *peer);
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        if let Some(attempt) = &self.current {
            return Some(attempt.ends);
        }
        self.pairs_to_offer().map(|(peer, pair)| self.earliest(*peer, pair)).min()
    }

    /// Closes all paths and resets the backoff after a local network change.
    pub(crate) fn on_network_changed(&mut self, now: Mono) {
        self.give_up(now, false);
        self.open.clear();
        self.retries.clear();
        self.out.push_back(PortsOutput::Request(PortRequest::EndAll));
    }

    /// Handles a message from a peer.
    pub(crate) fn on_message(&mut self, now: Mono, peer: NodeId, message: PortMessage) {
        match message {
            PortMessage::Offer(offer) => self.on_offer(now, peer, offer),
            PortMessage::Ready(ready) => self.on_ready(now, peer, ready),
            PortMessage::Accept(accept) => self.on_accept(now, peer, accept),
            PortMessage::No(id) => self.on_declined(now, peer, id),
            PortMessage::Through(through) => self.on_through(peer, through),
        }
    }

    /// Handles a report from the transport.
    pub(crate) fn on_event(&mut self, now: Mono, event: PortEvent) {
        match event {
            PortEvent::Relayed { .. } => {}
            PortEvent::Measured { attempt, found } => self.on_measured(now, attempt, found),
            PortEvent::Fanned { attempt, ip } => self.on_fanned(now, attempt, ip),
            PortEvent::Through { attempt, entry } => self.on_own_through(now, attempt, entry),
            PortEvent::Failed { attempt } => {
                if self.current.as_ref().is_some_and(|a| a.id == attempt) {
                    self.give_up(now, true);
                }
            }
            PortEvent::Ended { attempt } => {
                if let Some(open) = self.open.remove(&attempt) {
                    let good = now.since(open.since) >= GOOD_PATH;
                    self.settle(now, open.peer, good);
                }
            }
        }
    }

    /// Starts an attempt as the offering side.
    fn begin(&mut self, now: Mono, peer: NodeId) {
        let id = self.rng.next_u64();
        if self.count(now, id, peer, PREPARE_MAX) {
            self.out.push_back(PortsOutput::Request(PortRequest::Measure { attempt: id }));
        }
    }

    fn on_measured(&mut self, now: Mono, id: u64, found: Option<(SocketAddrV4, [u8; 32])>) {
        let measuring = |a: &&mut Attempt| match a.stage {
            Stage::Preparing => a.pair.role.offers(),
            Stage::Accepting(_) => true,
            Stage::Offered(_) | Stage::Working => false,
        };
        let Some(attempt) = self.current.as_mut().filter(|a| a.id == id).filter(measuring) else {
            // The attempt is over, so release its socket.
            return self.out.push_back(PortsOutput::Request(PortRequest::Drop { attempt: id }));
        };
        let Some((at, secret)) = found.filter(|(at, _)| attempt.pair.role.may_probe(*at.ip()))
        else {
            return self.give_up(now, true);
        };
        let peer = attempt.peer;
        if let Stage::Accepting(offer) = attempt.stage {
            self.punch(now, offer.secret, offer.at.into());
            let accept = Accept { attempt: id, at: at.into() };
            return self.out.push_back(PortsOutput::Send(peer, PortMessage::Accept(accept)));
        }
        attempt.stage = Stage::Offered(secret);
        attempt.ends = now.after(ANSWER_MAX);
        let offer = Offer { attempt: id, secret, at: at.into() };
        self.out.push_back(PortsOutput::Send(peer, PortMessage::Offer(offer)));
    }

    fn on_accept(&mut self, now: Mono, peer: NodeId, accept: Accept) {
        let current = self.current.as_ref().filter(|a| a.id == accept.attempt && a.peer == peer);
        let Some(Attempt { stage: Stage::Offered(secret), pair, .. }) = current else { return };
        if pair.role == Role::Initiator && pair.allows(accept.at.into()) {
            self.punch(now, *secret, accept.at.into());
        } else {
            self.give_up(now, true);
        }
    }

    /// Starts probing `at` from the current attempt's measured socket.
    fn punch(&mut self, now: Mono, secret: [u8; 32], at: SocketAddrV4) {
        let Some(current) = &mut self.current else { return };
        (current.stage, current.ends) = (Stage::Working, now.after(WORK_MAX));
        let (attempt, endpoint) = (current.id, current.pair.endpoint);
        self.out.push_back(PortsOutput::Request(PortRequest::Fan {
            attempt,
            endpoint,
            secret,
            at,
        }));
    }

    fn on_declined(&mut self, now: Mono, peer: NodeId, id: u64) {
        if !self.is_current(id, peer) {
            return;
        }
        let punch = self.current.as_ref().is_some_and(|a| !a.pair.role.guesses());
        self.give_up(now, true);
        // When a fleet starts, most peers are busy with another attempt for a moment.
        if punch && let Some(retry) = self.retries.get_mut(&peer) {
            let wait = RETRY_DECLINED.nth(retry.failures - 1);
            let jitter = 1.0 + f64::from(self.rng.next_u32()) / f64::from(u32::MAX);
            retry.next = now.after(wait.mul_f64(jitter).min(RETRY.max));
        }
    }

    fn on_ready(&mut self, now: Mono, peer: NodeId, ready: Ready) {
        let ip = Ipv4Addr::from(ready.ip);
        let Some(attempt) = self.current.as_mut().filter(|a| a.id == ready.attempt) else { return };
        let Stage::Offered(secret) = attempt.stage else { return };
        if attempt.peer != peer {
            return;
        }
        if attempt.pair.role != Role::Easy || !attempt.pair.allows(SocketAddrV4::new(ip, PORT_MIN))
        {
            return self.give_up(now, true);
        }
        attempt.stage = Stage::Working;
        attempt.ends = now.after(WORK_MAX);
        let endpoint = attempt.pair.endpoint;
        let request = PortRequest::Knock { attempt: ready.attempt, endpoint, secret, ip };
        self.out.push_back(PortsOutput::Request(request));
    }

    /// Accepts or declines an offer.
    fn on_offer(&mut self, now: Mono, peer: NodeId, offer: Offer) {
        let at = SocketAddrV4::from(offer.at);
        let fits = self.pairs.get(&peer).is_some_and(|pair| !pair.role.offers() && pair.allows(at));
        let free = self.current.is_none() && !self.open.contains_key(&offer.attempt);
        if !fits || !free || !self.count(now, offer.attempt, peer, PREPARE_MAX) {
            self.counts.declined += 1;
            return self.out.push_back(PortsOutput::Send(peer, PortMessage::No(offer.attempt)));
        }
        if let Some(current) = self.stage(offer.attempt, &Stage::Preparing, Role::Responder) {
            current.stage = Stage::Accepting(offer);
            let request = PortRequest::Measure { attempt: offer.attempt };
            return self.out.push_back(PortsOutput::Request(request));
        }
        let endpoint = self.pairs[&peer].endpoint;
        let Offer { attempt, secret, .. } = offer;
        self.out.push_back(PortsOutput::Request(PortRequest::Fan {
            attempt,
            endpoint,
            secret,
            at,
        }));
    }

    fn on_fanned(&mut self, now: Mono, id: u64, ip: Option<Ipv4Addr>) {
        let Some(attempt) = self.stage(id, &Stage::Preparing, Role::Hard) else { return };
        let peer = attempt.peer;
        let Some(ip) = ip else {
            self.out.push_back(PortsOutput::Send(peer, PortMessage::No(id)));
            return self.give_up(now, true);
        };
        attempt.stage = Stage::Working;
        attempt.ends = now.after(WORK_MAX);
        let ready = Ready { attempt: id, ip: ip.octets() };
        self.out.push_back(PortsOutput::Send(peer, PortMessage::Ready(ready)));
    }

    fn on_own_through(&mut self, now: Mono, id: u64, entry: SocketAddrV4) {
        let Some(attempt) = self.current.take_if(|a| a.id == id) else { return };
        self.counts.found += 1;
        let peer = attempt.peer;
        let awaits_entry = !attempt.pair.dialled && attempt.entry.is_none();
        self.open.insert(id, Open { peer, since: now, awaits_entry });
        if attempt.pair.dialled {
            let through = ForwarderReady { attempt: id, entry: entry.into() };
            self.out.push_back(PortsOutput::Send(peer, PortMessage::Through(through)));
        } else if let Some(entry) = attempt.entry {
            self.show(id, entry);
        }
    }

    fn on_through(&mut self, peer: NodeId, through: ForwarderReady) {
        let entry = SocketAddrV4::from(through.entry);
        // The entry is advertised to all our peers, so it must not point at another host.
        if !entry.ip().is_loopback() || entry.port() < PORT_MIN {
            return;
        }
        if self.is_current(through.attempt, peer) {
            if let Some(attempt) = self.current.as_mut() {
                attempt.entry = Some(entry);
            }
        } else if let Some(open) = self.open.get_mut(&through.attempt)
            && open.peer == peer
            && std::mem::take(&mut open.awaits_entry)
        {
            // Only once per attempt: iroh advertises few addresses, and to every peer.
            self.show(through.attempt, entry);
        }
    }

    fn show(&mut self, attempt: u64, entry: SocketAddrV4) {
        self.out.push_back(PortsOutput::Request(PortRequest::Show { attempt, entry }));
    }

    /// Starts an attempt if the hourly limits allow it.
    fn count(&mut self, now: Mono, id: u64, peer: NodeId, time: Duration) -> bool {
        let Some(pair) = self.pairs.get(&peer).cloned() else { return false };
        self.forget_old(now);
        if self.budget_available(peer, pair.role) > now {
            return false;
        }
        self.recent.push_back((now, peer, pair.role));
        self.counts.attempts += 1;
        let (stage, ends) = (Stage::Preparing, now.after(time));
        self.current = Some(Attempt { id, peer, pair, stage, ends, entry: None });
        true
    }

    fn give_up(&mut self, now: Mono, failed: bool) {
        let Some(attempt) = self.current.take() else { return };
        self.out.push_back(PortsOutput::Request(PortRequest::Drop { attempt: attempt.id }));
        if failed {
            self.settle(now, attempt.peer, false);
        }
    }

    /// Updates a peer's backoff after an attempt or a path ends.
    fn settle(&mut self, now: Mono, peer: NodeId, good: bool) {
        let retry = self.retries.entry(peer).or_default();
        retry.failures = if good { 0 } else { retry.failures.saturating_add(1) };
        let wait = match retry.failures {
            0 => Duration::ZERO,
            n => RETRY.nth(n - 1),
        };
        retry.next = now.after(wait);
    }

    fn forget_old(&mut self, now: Mono) {
        while self.recent.front().is_some_and(|(at, ..)| now.since(*at) >= HOUR) {
            self.recent.pop_front();
        }
        self.retries
            .retain(|peer, retry| self.pairs.contains_key(peer) || now.since(retry.next) < HOUR);
        let (pairs, open) = (&self.pairs, &self.open);
        self.named.retain(|peer, _| {
            pairs.contains_key(peer) || open.values().any(|open| open.peer == *peer)
        });
    }

    /// Returns the peer that is next due for an offer.
    fn due(&self, now: Mono) -> Option<NodeId> {
        let due = self.pairs_to_offer().map(|(peer, pair)| (self.earliest(*peer, pair), *peer));
        due.filter(|(at, _)| *at <= now).min().map(|(_, peer)| peer)
    }

    /// Returns the peers to which this node makes offers, except those that already have a path.
    fn pairs_to_offer(&self) -> impl Iterator<Item = (&NodeId, &Pair)> {
        let open = |peer: NodeId| self.open.values().any(|open| open.peer == peer);
        self.pairs.iter().filter(move |(peer, pair)| pair.role.offers() && !open(**peer))
    }

    /// Returns the earliest time allowed by the link's age, the backoff and the hourly limits.
    fn earliest(&self, peer: NodeId, pair: &Pair) -> Mono {
        let next = self.retries.get(&peer).map_or_default(|retry| retry.next);
        pair.since.after(RELAYED_FOR).max(next).max(self.budget_available(peer, pair.role))
    }

    /// Returns when the hourly limits next allow an attempt of this kind with `peer`.
    fn budget_available(&self, peer: NodeId, role: Role) -> Mono {
        let (per_peer, total) = match role.guesses() {
            true => (ATTEMPTS_PER_PEER_AND_HOUR, ATTEMPTS_PER_HOUR),
            false => (PUNCHES_PER_PEER_AND_HOUR, PUNCHES_PER_HOUR),
        };
        let recent = || self.recent.iter().rev().filter(|(.., r)| r.guesses() == role.guesses());
        let with_peer = recent().filter(|(_, who, _)| *who == peer).nth(per_peer - 1);
        let blocking = with_peer.into_iter().chain(recent().nth(total - 1));
        blocking.map(|(at, ..)| at.after(HOUR)).max().unwrap_or_default()
    }

    fn is_current(&self, id: u64, peer: NodeId) -> bool {
        self.current.as_ref().is_some_and(|a| a.id == id && a.peer == peer)
    }

    fn stage(&mut self, id: u64, stage: &Stage, role: Role) -> Option<&mut Attempt> {
        let fits = |a: &Attempt| a.id == id && a.stage == *stage && a.pair.role == role;
        self.current.as_mut().filter(|a| fits(a))
    }
}
