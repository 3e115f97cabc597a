//! Delivers fleet messages between nodes, and measures their traffic and state.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_core::fleets::wire::FleetMessage;
use homing_core::fleets::{Fleets, FleetsOutput, PeerInfo};
use homing_types::{IdentityKey, NodeId, Now, Wall};

use crate::world::{Model, Random, World};

const EPOCH: Wall = Wall(1_795_230_000_000);

pub(super) struct Node {
    pub fleets: Fleets,
    is_relay: bool,
    /// The size of each stored row.
    rows: BTreeMap<Vec<u8>, usize>,
}

impl Node {
    pub(super) fn state_bytes(&self) -> usize {
        self.rows.iter().map(|(key, size)| key.len() + size).sum()
    }
}

#[derive(Default)]
pub(super) struct Network {
    /// The world, whose events name a node that may have outputs.
    pub world: World<NodeId>,
    pub nodes: BTreeMap<NodeId, Box<Node>>,
    /// The signed records that accompany answers.
    pub records: BTreeMap<NodeId, Vec<u8>>,
    /// Bytes sent or received by nodes other than relays.
    pub member_bytes: u64,
}

impl Model for Network {
    type Event = NodeId;

    fn world(&mut self) -> &mut World<NodeId> {
        &mut self.world
    }

    fn on_event(&mut self, id: NodeId) {
        while let Some(node) = self.nodes.get_mut(&id)
            && let Some(output) = node.fleets.poll_output()
        {
            match output {
                FleetsOutput::Send(to, message) => {
                    self.deliver(id, to, message);
                    self.world.later(Duration::ZERO, to);
                }
                FleetsOutput::Persist(write) => {
                    node.rows.remove(&write.key);
                    node.rows.extend(write.value.map(|value| (write.key, value.len())));
                }
                _ => {}
            }
        }
    }
}

impl Network {
    pub(super) fn new(random: Random) -> Self {
        Self { world: World::new(random, EPOCH), ..Self::default() }
    }

    pub(super) fn wall(&self) -> Wall {
        self.world.now().wall
    }

    pub(super) fn new_key(&mut self) -> IdentityKey {
        IdentityKey::from_seed(self.world.random.bytes())
    }

    pub(super) fn add(&mut self, key: IdentityKey, is_relay: bool) -> NodeId {
        let id = key.node_id();
        let fleets = Fleets::new(self.world.now(), key, is_relay, "simulator".into());
        self.nodes.insert(id, Box::new(Node { fleets, is_relay, rows: BTreeMap::new() }));
        id
    }

    /// Calls a node and delivers messages until the network is quiet.
    pub(super) fn call<T>(&mut self, id: NodeId, action: impl FnOnce(&mut Fleets, Now) -> T) -> T {
        let node = self.nodes.get_mut(&id).expect("a running node");
        let result = action(&mut node.fleets, self.world.now());
        self.settle(&[id]);
        result
    }

    /// Links two identities. The caller acts for any identity that has no node.
    pub(super) fn connect(&mut self, a: NodeId, b: NodeId) {
        for (here, there) in [(a, b), (b, a)] {
            let is_relay = self.nodes.get(&there).is_some_and(|node| node.is_relay);
            if let Some(node) = self.nodes.get_mut(&here) {
                let peer = PeerInfo { seed: is_relay, public: is_relay, software: None };
                node.fleets.handle_peer_up(there, peer);
            }
        }
        self.settle(&[a, b]);
    }

    pub(super) fn disconnect(&mut self, a: NodeId, b: NodeId) {
        for (here, there) in [(a, b), (b, a)] {
            if let Some(node) = self.nodes.get_mut(&here) {
                node.fleets.handle_peer_down(self.world.now(), there);
            }
        }
    }

    /// Delivers a message constructed by the caller.
    pub(super) fn inject(&mut self, from: NodeId, to: NodeId, message: FleetMessage) {
        self.deliver(from, to, message);
        self.settle(&[to]);
    }

    fn settle(&mut self, busy: &[NodeId]) {
        for id in busy {
            self.world.later(Duration::ZERO, *id);
        }
        self.advance(Duration::ZERO);
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, mut message: FleetMessage) {
        for listing in message.listings_mut() {
            listing.record = self.records.get(&listing.member).cloned().map(Into::into);
        }
        let bytes = message.encode();
        let ends = [from, to].into_iter().filter_map(|id| self.nodes.get(&id));
        self.member_bytes += (ends.filter(|node| !node.is_relay).count() * bytes.len()) as u64;
        if let Some(node) = self.nodes.get_mut(&to) {
            let message = FleetMessage::decode(&bytes).expect("a well-formed message");
            node.fleets.handle_message(self.world.now(), from, message);
        }
    }
}
