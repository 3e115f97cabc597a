//! A minimal Chord implementation for comparison (Stoica et al., SIGCOMM 2001 and ToN 2003).
//!
//! ```text
//!  key ─► successor(key) holds it, and the next k − 1 nodes hold copies
//!  me: predecessor · k successors · finger i = successor(me + 2^i)
//!  every interval: stabilise (successor's predecessor and list), refresh one finger, ping the predecessor
//! ```
//! Nodes stabilise 60 times per mean session, within 4 to 30 s; new nodes start at 1 s. Records are
//! replicated to successors, as in DHash. Positions are the first 64 bits of node IDs. Virtual
//! nodes, proximity routing and attack defences are omitted.

mod lookup;
mod message;
mod ring;
mod upkeep;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_dht::contact::id_prefix;
use homing_dht::{Class, CommandId, DhtCommand, Outcome, Report, Value};
use homing_types::{Mono, NodeId, Now};

use crate::dht::adversary::Liar;
use crate::dht::machine::{Machine, Output};
use crate::dht::oracle::Oracle;
use crate::dht::settings::Settings;
use crate::dht::value::{Contact, SimLocator, Token};
use crate::world::Random;
use lookup::{Lookup, Purpose};
pub(crate) use message::{Body, Message};
use ring::{Peer, between};

/// Fingers: one per bit of a position.
const FINGERS: usize = 64;
/// Minimum and maximum stabilisation interval in seconds.
const INTERVAL: (f64, f64) = (4.0, 30.0);
/// Target number of stabilisations per mean session.
const PER_SESSION: f64 = 60.0;
/// A new node's stabilisation interval is its age divided by this factor.
const AGE_PER_INTERVAL: u32 = 8;
/// Maximum interval between republishes.
const REPUBLISH: Duration = Duration::from_secs(3_600);
/// Delay before the first republish; it doubles each time.
const REPUBLISH_FIRST: Duration = Duration::from_secs(10);
/// Initial, minimum and maximum request timeout.
const TIMEOUT_SECONDS: (f64, f64, f64) = (1.0, 0.1, 5.0);
const RECORDS_MAX: usize = 100_000;

struct PendingRequest {
    to: Peer,
    sent: Mono,
    deadline: Mono,
    what: RequestKind,
}

#[derive(Clone, Copy, PartialEq)]
enum RequestKind {
    Lookup(u32),
    Links,
    Predecessor,
    Store(u32),
}

/// One node of the ring.
#[derive(Default)]
pub(crate) struct Chord {
    me: Peer,
    k: usize,
    interval: Duration,
    predecessor: Option<Peer>,
    successors: Vec<Peer>,
    fingers: Vec<Option<Peer>>,
    next_finger: usize,
    records: BTreeMap<NodeId, Token>,
    own: Option<(Token, Mono)>,
    pending: BTreeMap<u32, PendingRequest>,
    lookups: BTreeMap<u32, Lookup>,
    next: u32,
    rounds: u32,
    seeds: Vec<Peer>,
    srtt: f64,
    deviation: f64,
    born: Mono,
    due: Mono,
    rng: Random,
    out: VecDeque<Output<Self>>,
}

impl Chord {
    fn request(&mut self, now: Now, to: Peer, what: RequestKind, class: Class, body: Body) {
        let id = self.number();
        let deadline = now.mono.after(self.timeout());
        self.pending.insert(id, PendingRequest { to, sent: now.mono, deadline, what });
        self.send(to, class, Message { id, body });
    }

    fn send(&mut self, to: Peer, class: Class, message: Message) {
        self.out.push_back(Output::Send { to: to.handle, class, message });
    }

    fn number(&mut self) -> u32 {
        self.next = self.next.wrapping_add(1);
        self.next
    }

    /// Computes one timeout for all peers, following RFC 6298.
    fn timeout(&self) -> Duration {
        let (first, least, most) = TIMEOUT_SECONDS;
        let seconds = if self.srtt == 0.0 { first } else { self.srtt + 4.0 * self.deviation };
        Duration::from_secs_f64(seconds.clamp(least, most))
    }

    fn measured(&mut self, rtt: f64) {
        if self.srtt == 0.0 {
            (self.srtt, self.deviation) = (rtt, rtt / 2.0);
        } else {
            self.deviation += ((rtt - self.srtt).abs() - self.deviation) / 4.0;
            self.srtt += (rtt - self.srtt) / 8.0;
        }
    }

    fn on_answer(&mut self, now: Now, id: u32, body: Body) {
        let Some(request) = self.pending.remove(&id) else { return };
        self.measured(now.mono.since(request.sent).as_secs_f64());
        match (request.what, body) {
            (RequestKind::Lookup(id), body) => self.on_step(now, id, request.to, Some(body)),
            (RequestKind::Links, Body::Links { predecessor, successors }) => {
                self.on_links(now, request.to, predecessor, &successors);
            }
            (RequestKind::Store(lookup), Body::Stored) => self.on_stored(now, lookup, true),
            _ => {}
        }
    }

    fn on_request(&mut self, now: Now, from: Peer, id: u32, body: Body) {
        let answer = match body {
            Body::Step { key, avoid } => self.step(key, &avoid),
            Body::Fetch { agent } => Body::Value { record: self.holding(&agent, now) },
            Body::Store { record } => {
                self.keep(record, now);
                Body::Stored
            }
            Body::Notify => return self.on_notify(now, from),
            Body::AskLinks => {
                Body::Links { predecessor: self.predecessor, successors: self.successors.clone() }
            }
            Body::Ping => Body::Pong,
            _ => return,
        };
        self.send(from, Class::Maintenance, Message { id, body: answer });
    }

    fn holding(&self, agent: &NodeId, now: Now) -> Option<Token> {
        self.records.get(agent).filter(|t| t.is_current(now)).copied()
    }

    fn keep(&mut self, record: Token, now: Now) {
        let Ok(record) = Token::verify(&record, now) else { return };
        let held = self.records.get(&record.signer());
        let newer = held.is_none_or(|h| h.sequence() < record.sequence());
        if newer && (held.is_some() || self.records.len() < RECORDS_MAX) {
            self.records.insert(record.signer(), record);
        }
    }

    fn expire_requests(&mut self, now: Now) {
        let late: Vec<_> = self.pending.extract_if(.., |_, r| r.deadline <= now.mono).collect();
        for (_, request) in late {
            self.forget(&request.to);
            match request.what {
                RequestKind::Lookup(lookup) => self.on_step(now, lookup, request.to, None),
                RequestKind::Store(lookup) => self.on_stored(now, lookup, false),
                RequestKind::Links | RequestKind::Predecessor => {}
            }
        }
    }

    /// Removes an unresponsive node from all routing state.
    fn forget(&mut self, peer: &Peer) {
        self.successors.retain(|s| s.handle != peer.handle);
        for finger in &mut self.fingers {
            finger.take_if(|f| f.handle == peer.handle);
        }
        self.predecessor.take_if(|p| p.handle == peer.handle);
    }
}

impl Machine for Chord {
    type Value = Token;
    type Message = Message;

    /// Chord asks the same few nodes again and again, so a daemon would keep its links for as long
    /// as that costs less than a new one.
    const UPKEEP_LINK_IDLE: Duration = Duration::from_secs(220);

    fn start(settings: &Settings, me: Contact, _: bool, seed: [u8; 32], now: Now) -> Self {
        let mut rng = Random::from_bytes(seed);
        let (least, most) = INTERVAL;
        let interval = (settings.session_hint.as_secs_f64() / PER_SESSION).clamp(least, most);
        let interval = Duration::from_secs_f64(interval);
        let first = interval.mul_f64(f64::from(rng.word()) / f64::from(u32::MAX));
        Self {
            me: Peer::of(&me),
            k: settings.config.k,
            interval,
            fingers: vec![None; FINGERS],
            born: now.mono,
            due: now.mono.after(first.min(Duration::from_secs(1))),
            rng,
            ..Self::default()
        }
    }

    fn command(&mut self, now: Now, id: CommandId, command: DhtCommand<SimLocator, Token>) {
        let done = |outcome| Output::Done { id, outcome, report: Report::default() };
        match command {
            DhtCommand::Join { seeds } => {
                self.seeds = seeds.iter().map(Peer::of).collect();
                self.begin(now, Purpose::Join, Some(id), self.me.at.wrapping_add(1));
            }
            DhtCommand::Put { slot, value, .. } => {
                self.own = Some((value, now.mono));
                self.begin(now, Purpose::Put(value), Some(id), id_prefix(&slot.key));
            }
            DhtCommand::FindValue { slot } => match self.holding(&slot.key, now) {
                Some(record) => self.out.push_back(done(Outcome::Values(vec![record]))),
                None => self.begin(now, Purpose::Get(slot.key), Some(id), id_prefix(&slot.key)),
            },
            _ => self.out.push_back(done(Outcome::Refused)),
        }
    }

    fn receive(&mut self, now: Now, from: Contact, message: Message) {
        if message.body.is_answer() {
            self.on_answer(now, message.id, message.body);
        } else {
            self.on_request(now, Peer::of(&from), message.id, message.body);
        }
    }

    fn wake(&mut self, now: Now) {
        self.expire_requests(now);
        if self.due <= now.mono {
            let jitter = 0.75 + f64::from(self.rng.word()) / f64::from(u32::MAX) / 2.0;
            let young = now.mono.since(self.born) / AGE_PER_INTERVAL;
            let interval = young.clamp(Duration::from_secs(1), self.interval);
            self.due = now.mono.after(interval.mul_f64(jitter));
            self.upkeep(now);
        }
    }

    fn poll(&mut self) -> Option<Output<Self>> {
        self.out.pop_front()
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let pending = self.pending.values().map(|f| f.deadline).min();
        Some(pending.map_or(self.due, |f| f.min(self.due)))
    }

    fn neighbours(&self) -> Vec<u32> {
        self.successors.iter().map(|s| s.handle).collect()
    }

    fn holds(&self, now: Now, agent: &NodeId) -> bool {
        self.holding(agent, now).is_some()
    }

    fn true_neighbours(serving: &Oracle, me: &Contact, k: usize) -> Vec<u32> {
        serving.after(&me.id, k)
    }

    fn is_answer(message: &Message) -> bool {
        message.body.is_answer()
    }

    fn wire_len(message: &Message) -> usize {
        message.wire_len()
    }

    /// Hides records, discards stores and ends lookups early.
    fn lie(message: &Message, _: &Liar<'_, Token>) -> Option<Message> {
        let body = match message.body {
            Body::Fetch { .. } => Body::Value { record: None },
            Body::Store { .. } => Body::Stored,
            Body::Step { .. } => Body::Next { done: true, peers: Vec::new() },
            _ => return None,
        };
        Some(Message { id: message.id, body })
    }
}

impl Chord {
    /// Returns the next hop towards `key`, or the successors if they are responsible for it.
    fn step(&self, key: u64, avoid: &[u32]) -> Body {
        let sound = |p: &&Peer| !avoid.contains(&p.handle);
        let Some(first) = self.successors.iter().find(sound) else {
            // A node that is still joining must not claim the whole ring.
            let seed = self.seeds.iter().find(sound);
            return Body::Next { done: seed.is_none(), peers: vec![*seed.unwrap_or(&self.me)] };
        };
        if between(key, self.me.at, first.at) {
            let peers = self.successors.iter().filter(sound).copied().collect();
            return Body::Next { done: true, peers };
        }
        let known = self.fingers.iter().flatten().chain(&self.successors).filter(sound);
        let before = known.filter(|p| p.at != key && between(p.at, self.me.at, key));
        let best = before.max_by_key(|p| p.at.wrapping_sub(self.me.at));
        Body::Next { done: false, peers: vec![*best.unwrap_or(first)] }
    }
}
