//! Kademlia with periodic recovery, as a state machine without I/O.
//!
//! ```text
//!            Message / PeerGone / Command / Wakeup
//!                          │ handle
//!   serve ── responses ── search (lookups) ── recovery (timers)  share: table, flights, values,
//!                          │ poll_output                                  estimates, rates
//!            Send / Done / Newer / Persist
//! ```
//! After Maymounkov & Mazières (IPTPS 2002) with the recovery of Rhea et al. (USENIX ATC 2004). The
//! reasons are in `docs/design/dht.md`, the rules and formats in `spec/08-dht.md`. Drain
//! `poll_output` after `handle`, then wait until `next_wakeup` or the next input.
//! Links, dialling, trust and the other discovery layers are handled elsewhere.

pub mod churn;
pub mod cluster;
mod clustering;
pub mod config;
pub mod contact;
pub mod io;
pub mod limits;
pub mod lookup;
pub mod message;
pub mod mode;
mod offers;
mod partitions;
mod proximity;
pub mod rate;
mod recovery;
mod request;
mod responses;
pub mod rtt;
mod search;
mod serve;
pub mod store;
mod subnets;
pub mod table;
pub mod value;
pub mod wire;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_types::{Mono, NodeId, Now};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

pub use config::{Config, ConfigError, DhtRole, DhtSettings, Intervals, Mode, Recovery};
pub use contact::{Contact, Distance, Locator, Reach};
pub use homing_types::InvalidValue;
pub use io::{Class, CommandId, DhtCommand, DhtInput, DhtOutput, Outcome, Report, Stats, Step};
pub use message::{Body, Message, Verdict};
pub use value::{Item, Kind, Slot, Value};

use churn::Estimates;
use clustering::Roles;
use proximity::Swaps;
use rate::Rates;
use recovery::Timers;
use request::{PendingRequests, Purpose};
use rtt::Rtt;
use search::Lookup;
use store::Values;
use table::Table;

use crate::cluster::Topology;

/// The output queue capacity that an idle node keeps allocated.
const OUTPUTS_KEPT: usize = 8;

/// One node of the DHT.
#[derive(Debug)]
pub struct Dht<P: Locator, V: Value> {
    me: Contact<P>,
    server: bool,
    /// Whether routine maintenance is off; see [`Dht::set_passive`].
    passive: bool,
    config: Config,
    rng: ChaCha8Rng,
    table: Table<P>,
    values: Values<V>,
    own: Vec<(Slot, V)>,
    /// The smallest network size estimate at the last publication of any of this node's values.
    size_at_publish: f64,
    rates: Rates,
    rtt: Rtt,
    estimates: Estimates,
    requests: PendingRequests<P>,
    lookups: BTreeMap<u64, Lookup<P, V>>,
    next_lookup: u64,
    verify: VecDeque<Contact<P>>,
    fresh: VecDeque<NodeId>,
    suspected: VecDeque<(u64, Mono)>,
    lost: Vec<Contact<P>>,
    swaps: Swaps,
    topology: Option<Box<Topology>>,
    roles: Roles,
    timers: Timers,
    fill_rounds: u32,
    /// The number of contacts last persisted.
    handed_out: usize,
    started: Mono,
    outputs: VecDeque<DhtOutput<P, V>>,
    stats: Stats,
}

impl<P: Locator, V: Value> Dht<P, V> {
    /// Creates a node with an empty table. Send it [`DhtCommand::Join`] to start.
    ///
    /// # Panics
    /// Panics if [`Config::check`] rejects the settings.
    #[must_use]
    pub fn new(config: Config, me: Contact<P>, server: bool, seed: [u8; 32], now: Now) -> Self {
        if let Err(error) = config.check() {
            panic!("invalid DHT settings: {error}");
        }

        let mut rng = ChaCha8Rng::from_seed(seed);
        let mode = config.mode;
        let mut dht = Self {
            table: Table::new(me.id, config.k, config.ip_caps),
            values: Values::new(me.id, config.quota),
            own: Vec::new(),
            size_at_publish: 1.0,
            rates: Rates::new(rng.next_u64(), now.mono),
            rtt: Rtt::default(),
            estimates: Estimates::new(now.mono),
            requests: PendingRequests::new(rng.next_u32()),
            lookups: BTreeMap::new(),
            next_lookup: 1,
            verify: VecDeque::new(),
            fresh: VecDeque::new(),
            suspected: VecDeque::new(),
            lost: Vec::new(),
            swaps: Swaps::default(),
            topology: None,
            roles: Roles::new(now.mono),
            timers: Timers::default(),
            fill_rounds: 0,
            handed_out: 0,
            started: now.mono,
            outputs: VecDeque::new(),
            stats: Stats::default(),
            me,
            server,
            passive: false,
            config,
            rng,
        };

        dht.set_mode(mode, now);
        dht
    }

    /// Processes an input and queues the resulting outputs.
    pub fn handle(&mut self, now: Now, input: DhtInput<P, V>) {
        if let DhtInput::Message { from: contact, .. } | DhtInput::Moved { contact } = &input {
            self.notice_restart(contact, now);
        }
        match input {
            DhtInput::Message { from, message } if from.id == self.me.id => drop(message),
            DhtInput::Message { from, message } if message.body.is_answer() => {
                self.on_answer(from, message, now);
            }
            DhtInput::Message { from, message } => self.on_request(from, message, now),
            DhtInput::PeerGone { peer } => self.on_peer_gone(&peer, now),
            DhtInput::Excluded { peer } => {
                self.table.evict(&peer);
                self.on_peer_gone(&peer, now);
            }
            DhtInput::Dialling { peer } => self.requests.hold(&peer, now.mono),
            DhtInput::Connected { peer } => self.requests.release(&peer, now.mono),
            DhtInput::Moved { contact } => self.table.relocate(&contact),
            DhtInput::Stranger { contact } => self.on_stranger(contact, now),
            DhtInput::Command { id, command } => self.on_command(id, command, now),
            DhtInput::Wakeup => self.on_wakeup(now),
        }
        self.arm_verification(now);
        self.hasten_probe(now);
    }

    /// Returns the next output, in order.
    pub fn poll_output(&mut self) -> Option<DhtOutput<P, V>> {
        let output = self.outputs.pop_front();
        if self.outputs.is_empty() && self.outputs.capacity() > OUTPUTS_KEPT {
            self.outputs = VecDeque::new();
        }
        output
    }

    /// Returns the time when [`DhtInput::Wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        let next = self.timers.next().min(self.requests.next_deadline());
        (next < Mono::MAX).then_some(next)
    }

    /// Returns the local node's contact.
    #[must_use]
    pub fn me(&self) -> &Contact<P> {
        &self.me
    }

    /// Sets whether this node serves requests.
    pub fn set_server(&mut self, server: bool) {
        self.server = server;
    }

    /// Turns routine maintenance off or on. A passive client relies on servers that it is linked
    /// to, so it only republishes its values and checks contacts that have failed to answer.
    pub fn set_passive(&mut self, passive: bool) {
        self.passive = passive;
    }

    /// Changes the recovery strategy, for experiments.
    pub fn set_recovery(&mut self, recovery: Recovery) {
        self.config.recovery = recovery;
    }

    /// Returns the routing table.
    #[must_use]
    pub fn table(&self) -> &Table<P> {
        &self.table
    }

    /// Returns the values held for others.
    #[must_use]
    pub fn values(&self) -> &Values<V> {
        &self.values
    }

    /// Returns the churn and size estimates.
    #[must_use]
    pub fn estimates(&self) -> &Estimates {
        &self.estimates
    }

    /// Returns the counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Returns the current maintenance intervals.
    #[must_use]
    pub fn intervals(&self) -> Intervals {
        let members = self.table.members().len();
        let intervals =
            Intervals::of(self.estimates.session(), self.table.len() - members, &self.config);
        if self.sharing_members().is_some() { intervals.shared() } else { intervals }
    }

    fn on_command(&mut self, id: CommandId, command: DhtCommand<P, V>, now: Now) {
        match command {
            DhtCommand::FindNode { target } => self.find_node(id, target, now),
            DhtCommand::FindValue { slot } => self.find_value(id, slot, now),
            DhtCommand::Put { slot, value, keep } => {
                if keep {
                    self.own.retain(|(s, _)| *s != slot);
                    let others =
                        if self.own.is_empty() { f64::INFINITY } else { self.size_at_publish };
                    self.size_at_publish = others.min(self.size());
                    self.own.push((slot, value.clone()));
                }
                self.put(Some(id), slot, value, Class::Command, now);
            }
            DhtCommand::Join { seeds } => self.join(id, seeds, now),
            DhtCommand::Leave => self.leave(id),
        }
    }

    fn leave(&mut self, id: CommandId) {
        let siblings: Vec<_> = self.table.siblings().map(|e| e.contact.clone()).collect();
        for to in siblings {
            self.send_one_way(to, 0, Body::Leaving, Class::Maintenance);
        }
        self.finish(id, Outcome::Refused, Report::default());
    }

    fn finish(&mut self, id: CommandId, outcome: Outcome<P, V>, report: Report) {
        self.outputs.push_back(DhtOutput::Done { id, outcome, report });
    }

    /// Sends a message that expects no answer.
    fn send_one_way(&mut self, to: Contact<P>, id: u32, body: Body<P, V::Wire>, class: Class) {
        let message = Message { id, server: self.server, body };
        self.outputs.push_back(DhtOutput::Send { to, message, class });
    }

    /// Sends a request. Returns `false` if too many are pending.
    fn ask(&mut self, to: Contact<P>, body: Body<P, V::Wire>, purpose: Purpose, now: Now) -> bool {
        let entry = self.table.entry(&to.id);
        let (rtt, failures) = entry.map_or((Rtt::default(), 0), |e| (e.rtt, e.failures));
        let timeout = rtt.timeout(failures, &self.rtt);
        let class = purpose.class();
        let Some(id) = self.requests.register(to.clone(), purpose, timeout, now.mono) else {
            self.stats.shed += 1;
            return false;
        };
        self.stats.requests += 1;
        self.send_one_way(to, id, body, class);
        true
    }

    /// Returns `interval` ± 25 %.
    fn jittered(&mut self, interval: Duration) -> Duration {
        interval.mul_f64(0.75 + 0.5 * self.unit())
    }

    /// Returns a random number in 0..1.
    fn unit(&mut self) -> f64 {
        f64::from(self.rng.next_u32()) / (f64::from(u32::MAX) + 1.0)
    }

    /// Returns a random index below `n`, which must not be zero.
    fn below(&mut self, n: usize) -> usize {
        (self.unit() * n as f64) as usize
    }
}
