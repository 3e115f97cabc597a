//! Runs gossip scenarios.

use std::ops::Range;
use std::time::Duration;

use homing_types::NodeId;

use super::graph::some_below;
use super::network::{Network, Role};
use super::report::{Idle, Join, Measurements, Repair, Spread};
use super::scenario::Scenario;
use crate::statistics::{quantiles, ratio};
use crate::world::Model;

fn seconds(s: f64) -> Duration {
    Duration::from_secs_f64(s)
}

/// Runs a scenario deterministically with the given seed.
#[must_use]
pub fn play(scenario: &Scenario, seed: u64) -> Measurements {
    let (s, network) = (scenario, &mut Network::new(scenario, seed));
    settle(network, s);
    // The phases run in the order of the fields.
    Measurements {
        publish: (s.records > 0).then(|| publish(network, s)),
        attack: (s.attack_seconds > 0.0).then(|| attack(network, s)),
        harm: (s.attack_seconds > 0.0).then_some(network.harm),
        idle: (s.idle_seconds > 0.0).then(|| idle(network, s)),
        heal: (s.partition_seconds > 0.0).then(|| partition(network, s)),
        join: (s.joiners > 0).then(|| join(network, s)),
        honest: network.world.population,
        links: network.links_up().count(),
        events: network.world.events,
        repair: repair(network),
    }
}

/// Creates and connects the nodes, placing attackers at random.
fn settle(network: &mut Network, s: &Scenario) {
    let hostile = [
        vec![Role::Forger; s.forgers],
        vec![Role::Replayer; s.replayers],
        vec![Role::Flooder; s.flooders],
        vec![Role::Withholder; s.withholders],
    ];
    let mut roles = hostile.concat();
    roles.resize(s.nodes, Role::Honest);
    for last in (1..roles.len()).rev() {
        roles.swap(last, network.world.random.index(last + 1));
    }
    for role in roles {
        network.add_node(role);
    }
    for (a, b) in s.graph.edges(s.nodes, s.links, &mut network.world.random) {
        network.link(a, b);
    }
    network.advance(Duration::from_secs(5));
}

/// Picks a random honest node.
fn honest(network: &mut Network, among: Range<usize>) -> usize {
    loop {
        let node = among.start + network.world.random.index(among.len());
        if network.nodes[node].role == Role::Honest {
            return node;
        }
    }
}

/// Schedules a random honest node to publish a record for a new signer.
fn publish_new(network: &mut Network, among: Range<usize>, delay: f64) {
    let (node, signer) = (honest(network, among), NodeId(network.world.random.bytes()));
    network.publish_later(node, signer, seconds(delay));
}

/// Waits until every honest node has every record, and returns the time taken.
fn deliver_all(network: &mut Network, limit: f64) -> Duration {
    network.advance_until(seconds(limit), |network| network.missing == 0)
}

fn publish(network: &mut Network, s: &Scenario) -> Spread {
    network.world.take_traffic();
    for i in 0..s.records {
        publish_new(network, 0..s.nodes, s.publish_seconds * i as f64 / s.records as f64);
    }
    network.advance(seconds(s.publish_seconds));
    let took = deliver_all(network, s.patience_seconds);
    spread(network, took, s.records)
}

fn spread(network: &mut Network, took: Duration, records: usize) -> Spread {
    let (traffic, time) = (network.world.take_traffic(), quantiles(network.times()));
    let per_delivery = |bytes| ratio(bytes as usize, records * network.world.population);
    Spread {
        missing: network.missing,
        wrong: network.wrong(),
        seconds: took.as_secs_f64(),
        record_p50: time(0.5),
        record_max: time(1.0),
        bytes_per_node_second: traffic.maintenance_bytes as f64 / traffic.node_seconds.max(1e-9),
        bytes_per_delivery: per_delivery(traffic.maintenance_bytes),
        bytes_by_kind: std::array::from_fn(|kind| per_delivery(traffic.by_kind[kind])),
    }
}

/// Updates half the records so that old versions can be replayed, then starts the attack.
fn attack(network: &mut Network, s: &Scenario) -> Spread {
    network.world.take_traffic();
    let signers = network.signers();
    for signer in signers.iter().step_by(2) {
        let node = honest(network, 0..s.nodes);
        network.publish_later(node, *signer, Duration::from_secs(1));
    }
    network.advance(Duration::from_secs(2));
    network.attack_for(seconds(s.attack_seconds));
    let took = deliver_all(network, s.attack_seconds);
    network.advance(seconds(s.attack_seconds).saturating_sub(took));
    spread(network, took, signers.len().div_ceil(2))
}

fn idle(network: &mut Network, s: &Scenario) -> Idle {
    // Let in-flight traffic finish first.
    network.advance(Duration::from_secs(60));
    network.world.take_traffic();
    network.advance(seconds(s.idle_seconds));
    // Gossip uses the links that exist anyway, so only its messages count.
    let traffic = network.world.take_traffic();
    let bytes_per_node_second =
        traffic.per_node_second(traffic.maintenance_bytes + traffic.command_bytes);
    let peers = ratio(2 * network.links_up().count(), network.nodes.len());
    Idle { bytes_per_node_second, bytes_per_peer_30s: bytes_per_node_second * 30.0 / peers }
}

fn partition(network: &mut Network, s: &Scenario) -> Spread {
    let border = s.nodes / 2;
    let cut: Vec<_> = network.links_up().filter(|(a, b)| *a < border && *b >= border).collect();
    for (a, b) in &cut {
        network.unlink(*a, *b);
    }
    for i in 0..s.partition_records {
        let side = if i % 2 == 0 { 0..border } else { border..s.nodes };
        publish_new(network, side, s.partition_seconds * ratio(i, s.partition_records));
    }
    network.advance(seconds(s.partition_seconds));
    network.world.take_traffic();
    for (a, b) in cut {
        network.link(a, b);
    }
    let took = deliver_all(network, s.patience_seconds);
    spread(network, took, s.partition_records)
}

fn join(network: &mut Network, s: &Scenario) -> Join {
    network.advance(seconds(s.join_after_seconds));
    for joiner in (0..s.joiners).map(|_| network.add_node(Role::Honest)).collect::<Vec<_>>() {
        for other in some_below(s.nodes, s.join_links, &mut network.world.random) {
            network.link(joiner, other);
        }
    }
    let took = deliver_all(network, s.patience_seconds);
    let (joiners, all) = (&network.nodes[s.nodes..], network.signers().len());
    let complete = joiners.iter().filter(|joiner| joiner.current == all).count();
    // The initial reconciliations on all links count as one round.
    let rounds = joiners.iter().map(|joiner| joiner.gossip.stats().timed_rounds);
    let rounds_max = 1 + u32::try_from(rounds.max().unwrap_or(0)).unwrap_or(u32::MAX);
    Join { complete, seconds: took.as_secs_f64(), rounds_max }
}

fn repair(network: &Network) -> Repair {
    let stats = || network.honest().map(|node| node.gossip.stats());
    Repair {
        duplicates: stats().map(|s| s.duplicates).sum(),
        resent: stats().map(|s| s.resent).sum(),
        prunes: stats().map(|s| s.prunes).sum(),
        grafts: stats().map(|s| s.grafts).sum(),
        rounds: stats().map(|s| s.rounds).sum(),
    }
}
