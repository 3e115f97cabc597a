//! DHT access through a public neighbour, for nodes that hide their address.
//!
//! Such a node can only query contacts through relays, so a public server queries the rest for it.
//!
//! ```text
//! B (private) ── Ask {key, delegated} ──► R (public server) ── FindValue ──► DHT
//! B (private) ── its record ────────────► R ── Store ──► DHT
//! ```
//! Records are signed, so it does not matter which node stores or fetches them.

use std::collections::{BTreeMap, VecDeque};

use homing_types::{Mono, NodeId, Rank};

use super::{DhtState, Purpose, node, puts};
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::io::LinkId;
use crate::limits::{DHT_DELEGATED_LOOKUPS_MAX, DHT_DELEGATED_PUT_INTERVAL, LINKS_MAX};

/// The records that a public node stores on behalf of its neighbours.
#[derive(Debug, Default)]
pub(super) struct DelegatedRecords {
    /// The rank that was stored last.
    stored: BTreeMap<NodeId, Rank>,
    queue: VecDeque<NodeId>,
    next_at: Option<Mono>,
}

impl DelegatedRecords {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.next_at.filter(|_| !self.queue.is_empty())
    }
}

/// Lists the neighbours that can query the DHT for us; empty if we can do it ourselves.
pub(crate) fn delegate_links(state: &State) -> impl Iterator<Item = LinkId> {
    let hides = state.has_two_doors() && state.dht.node.is_some();
    let public = state.connections.links.public();
    let serving = public.filter(move |link| hides && !link.brief && link.dht == Some(true));
    serving.map(|link| link.id)
}

/// Returns whether this node can run one more lookup for a neighbour.
pub(crate) fn takes_delegated_lookup(state: &State) -> bool {
    node(state).is_some_and(|node| {
        let running = node.purposes.values().filter(|p| matches!(p, Purpose::Delegated { .. }));
        state.settings.public
            && node.serving
            && node.is_joined()
            && running.count() < DHT_DELEGATED_LOOKUPS_MAX
    })
}

impl Context<'_, DhtState> {
    /// Queues the new record of a private neighbour for storage in the DHT.
    pub(super) fn queue_delegated_record(&mut self, peer: NodeId) {
        let now = self.now;
        let public = self.settings.public;
        let takes_part = self.connections.links.of(peer).any(|l| !l.brief && l.dht.is_some());
        let Some(record) = self.directory.known.valid(now, peer) else { return };
        let (hides, rank) = (record.direct.is_empty(), record.rank());
        let Some(dht) = self.node_mut().filter(|_| public && takes_part && hides) else {
            return;
        };
        let delegated = &mut dht.delegated;
        let is_old = delegated.stored.get(&peer).is_some_and(|stored| *stored >= rank);
        if !is_old && delegated.queue.len() < LINKS_MAX && !delegated.queue.contains(&peer) {
            delegated.queue.push_back(peer);
            delegated.next_at = delegated.next_at.max(Some(now.mono));
        }
    }

    /// Forgets a neighbour that has gone. Nobody will look for an ephemeral member any more.
    pub(super) fn forget_delegator(&mut self, peer: NodeId) {
        let is_ephemeral = self.fleets.machine.is_ephemeral(peer);
        self.with_node(|dht| {
            dht.delegated.stored.remove(&peer);
            if is_ephemeral {
                dht.delegated.queue.retain(|queued| *queued != peer);
            }
        });
    }

    /// Stores the next queued record.
    pub(super) fn put_delegated_record(&mut self) {
        let now = self.now;
        let is_due =
            |dht: &&mut super::DhtNode| dht.delegated.deadline().is_some_and(|at| at <= now.mono);
        let Some(dht) = self.node_mut().filter(is_due) else { return };
        dht.delegated.next_at = Some(now.mono.after(DHT_DELEGATED_PUT_INTERVAL));
        // Without contacts it cannot be stored; `on_joined` queues it again.
        let Some(peer) = dht.delegated.queue.pop_front().filter(|_| dht.is_joined()) else {
            return;
        };
        let record = self.directory.known.valid(now, peer).cloned();
        let is_linked = self.connections.links.is_connected(peer);
        let rank = record.as_ref().filter(|_| is_linked).map(|record| (peer, record.rank()));
        self.with_node(|dht| {
            dht.delegated.stored.extend(rank);
            for put in record.iter().flat_map(|record| puts(record, false)) {
                dht.start(Purpose::Nothing, put);
            }
        });
    }
}
