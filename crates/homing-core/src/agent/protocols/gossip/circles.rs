//! Keeps one gossip table for each fleet, and one for the agents that are in none.
//!
//! Gossip hands a whole table to every peer that takes part in it, and anyone can link to an open
//! relay. So the records of a fleet's members travel in a *circle* of their own, in which only that
//! fleet's insiders take part.

use std::collections::BTreeMap;

use homing_gossip::{Config, Gossip, Stats, wire};
use homing_types::fleet::FleetId;
use homing_types::{Mono, NodeId, Now, PublicKey, Record};

/// Begins a message of a fleet's circle, and is followed by the fleet's ID. No CBOR item begins so.
const FLEET_MARK: u8 = 0xff;

/// Those among whom a table is shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Circle {
    Open,
    Fleet(FleetId),
}

impl Circle {
    pub(super) fn encode(self, message: &wire::WireMessage) -> Vec<u8> {
        match self {
            Self::Open => wire::encode(message),
            Self::Fleet(id) => [&[FLEET_MARK][..], &id.0.0, &wire::encode(message)].concat(),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<(Self, wire::WireMessage)> {
        let Some(rest) = bytes.strip_prefix(&[FLEET_MARK]) else {
            return Some((Self::Open, wire::decode(bytes).ok()?));
        };
        let (id, message) = rest.split_first_chunk()?;
        Some((Self::Fleet(FleetId(PublicKey(*id))), wire::decode(message).ok()?))
    }
}

/// The state machines of the circles that this agent takes part in.
pub(super) struct Circles {
    pub machines: BTreeMap<Circle, Box<Gossip<Record>>>,
    config: Config,
    me: NodeId,
    seed: [u8; 32],
}

impl Circles {
    pub(super) fn new(config: Config, me: NodeId, seed: [u8; 32]) -> Self {
        Self { machines: BTreeMap::new(), config, me, seed }
    }

    /// Returns a circle's machine, which is created at its first use.
    pub(super) fn machine(&mut self, now: Now, circle: Circle) -> &mut Gossip<Record> {
        self.machines.entry(circle).or_insert_with(|| {
            let seed = match circle {
                Circle::Open => self.seed,
                Circle::Fleet(id) => std::array::from_fn(|at| self.seed[at] ^ id.0.0[at]),
            };
            Box::new(Gossip::new(self.config, self.me, seed, now))
        })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Gossip<Record>> + Clone {
        self.machines.values().map(|machine| &**machine)
    }

    pub(super) fn next_wakeup(&self) -> Option<Mono> {
        self.all().filter_map(Gossip::next_wakeup).min()
    }

    pub(super) fn stats(&self) -> Stats {
        self.all().fold(Stats::default(), |sum, machine| sum + *machine.stats())
    }

    /// Returns an identity's latest unexpired record.
    pub(super) fn record(&self, now: Now, id: &NodeId) -> Option<&Record> {
        let entries = self.all().filter_map(|machine| machine.table().current(now, id));
        entries.map(|entry| &entry.value).max_by(|a, b| a.precedence(b))
    }

    /// Returns the least node ID after `after` that any table has.
    pub(super) fn next_id(&self, after: Option<NodeId>) -> Option<NodeId> {
        let next = self.all().filter_map(|machine| machine.table().iter_after(after).next());
        next.map(|(id, _)| *id).min()
    }

    /// Finds the largest table of a fleet, if together they take twice the room of one table. Each
    /// is bounded, but strangers can create many fleets at an open relay.
    pub(super) fn excess(&self) -> Option<Circle> {
        let fleets = self.machines.iter().filter(|(circle, _)| **circle != Circle::Open);
        let sizes = fleets.map(|(circle, machine)| (machine.table().bytes(), *circle));
        let total: usize = sizes.clone().map(|(bytes, _)| bytes).sum();
        if total <= 2 * self.config.capacity.bytes {
            return None;
        }
        sizes.max().map(|(_, circle)| circle)
    }
}
