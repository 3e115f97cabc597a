//! Reports this node's relays, addresses and NAT behaviour to the core whenever they change.
//!
//! The node is online if the front door is connected to a relay, if the self check has succeeded
//! while iroh is still choosing one, or if no relay is configured.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use homing_base::limits::{DIRECT_ADDRESSES_MAX, RELAYS_MAX};
use homing_base::{Address, RelayRef};
use homing_core::io::{EndpointFacts, Input};
use homing_core::ip::is_public;
use homing_core::message::Network;
use iroh::Watcher;
use iroh::endpoint::RelayStatus;

use super::doors::{Doors, Pair};
use super::mapping;
use super::network_watch::own_v4;
use super::shared::Shared;
use super::tasks::Tasks;
use super::types::{TransportConfig, TransportEvent};
use crate::primitives::task;

/// Returns the facts available before any measurement.
pub(super) fn at_start(doors: &Doors, config: &TransportConfig) -> EndpointFacts {
    let main = doors.pair().map(|pair| pair.main.addr());
    let direct = main.iter().flat_map(|addr| addr.ip_addrs().copied()).collect();
    EndpointFacts {
        relays: config.relays.iter().take(RELAYS_MAX).cloned().collect(),
        direct: useful(direct, own(config), own_v4()),
        publish_direct: publishes(config),
        online: config.relays.is_empty(),
        network: Network::default(),
    }
}

/// Starts reporting the facts.
pub(super) fn spawn(shared: &Arc<Shared>, config: &TransportConfig, tasks: &Tasks) {
    tasks.spawn(watch(shared.clone(), publishes(config), own(config)));
}

fn publishes(config: &TransportConfig) -> bool {
    config.publish_addresses || config.public || config.relays.is_empty()
}

/// Returns the agent's overlay address, which must not be advertised because it routes through this
/// transport.
fn own(config: &TransportConfig) -> Option<IpAddr> {
    config.identity.as_ref().map(|key| Address::of(&key.node_id()).ip().into())
}

async fn watch(shared: Arc<Shared>, publish_direct: bool, own: Option<IpAddr>) {
    let Some(Pair { main, front }) = shared.doors.pair() else { return };
    let mut addrs = main.watch_addr();
    let mut report = main.net_report();
    let mut homes = front.home_relay_status();
    let mut health = shared.health.changes();
    let mut reached = shared.reached.subscribe();
    let mut mapping = MappingWatch::default();
    let first = shared.facts.borrow().clone();
    if !shared.emit(TransportEvent::Input(Input::Endpoint(Box::new(first)))).await {
        return;
    }
    loop {
        let mut direct: Vec<_> = addrs.get().ip_addrs().copied().collect();
        let shown = shared.ports.shown();
        direct.retain(|addr| !shown.contains(addr));
        let measured = report.get();
        mapping.check(&shared, measured.as_ref().and_then(|r| r.global_v4.map(SocketAddr::V4)));
        let at_home = homes.get().iter().any(RelayStatus::is_connected);
        if at_home && *reached.borrow() {
            shared.reached.send_replace(false);
        }
        // A failed UDP probe proves nothing unless a relay with address discovery is up.
        let testable = at_home && has_discovery(&shared);
        let measured = measured.filter(|report| report.udp_v4 || report.udp_v6 || testable);
        let facts = EndpointFacts {
            relays: relays(&shared, &homes.get()),
            direct: useful(direct, own, own_v4()),
            publish_direct,
            online: shared.book.configured().is_empty() || at_home || *reached.borrow(),
            network: measured.map(|r| network(&r, mapping.varies)).unwrap_or_default(),
        };
        if facts != *shared.facts.borrow() {
            shared.facts.send_replace(facts.clone());
            if !shared.emit(TransportEvent::Input(Input::Endpoint(Box::new(facts)))).await {
                return;
            }
        }
        tokio::select! {
            changed = addrs.updated() => if changed.is_err() { return },
            changed = report.updated() => if changed.is_err() { return },
            changed = homes.updated() => if changed.is_err() { return },
            changed = reached.changed() => if changed.is_err() { return },
            changed = health.changed() => if changed.is_err() { return },
            varies = mapping.answer() => mapping.varies = varies,
        }
    }
}

/// Returns whether a healthy relay offers address discovery, which requires TLS.
fn has_discovery(shared: &Shared) -> bool {
    let relays = shared.health.all(shared.book.configured());
    relays.iter().any(|health| health.error.is_none() && health.relay.url.starts_with("https://"))
}

fn network(report: &iroh::unstable_net_report::NetReport, varies: Option<bool>) -> Network {
    Network {
        udp_v4: Some(report.udp_v4),
        udp_v6: Some(report.udp_v6),
        mapping_varies: match report.mapping_varies_by_dest_ipv4 {
            Some(true) => Some(true),
            other => varies.or(other),
        },
    }
}

/// The shortest round trip measured to each relay, over UDP or HTTPS.
pub(super) fn relay_latencies(shared: &Shared) -> Vec<(RelayRef, Duration)> {
    let mut found: Vec<(RelayRef, Duration)> = Vec::new();
    let doors = shared.doors.pair();
    for door in doors.iter().flat_map(|pair| [&pair.main, &pair.front]) {
        let Some(report) = door.net_report().get() else { continue };
        for (_, url, latency) in report.relay_latency.iter() {
            let relay = shared.book.relay(url);
            match found.iter_mut().find(|(known, _)| *known == relay) {
                Some((_, least)) => *least = latency.min(*least),
                None => found.push((relay, latency)),
            }
        }
    }
    found
}

/// Lists the home relay, then the healthy relays. If none is healthy, lists them all.
fn relays(shared: &Shared, homes: &[RelayStatus]) -> Vec<RelayRef> {
    let connected = homes.iter().filter(|h| h.is_connected()).map(|h| shared.book.relay(h.url()));
    let mut relays: Vec<RelayRef> = connected.collect();
    for relay in shared.health.usable(shared.book.configured()) {
        if !relays.contains(&relay) {
            relays.push(relay);
        }
    }
    relays.truncate(RELAYS_MAX);
    relays
}

/// Selects the addresses to advertise, best first, because a DHT contact carries only the first.
///
/// Within each family, public addresses and the default route's `source` come before those of
/// container bridges and VPNs. Loopback is kept only if there is nothing else.
fn useful(
    mut addrs: Vec<SocketAddr>,
    own: Option<IpAddr>,
    source: Option<IpAddr>,
) -> Vec<SocketAddr> {
    addrs.retain(|a| Some(a.ip()) != own);
    addrs.sort_unstable_by_key(|a| {
        let (private, secondary) = (!is_public(a.ip()), Some(a.ip()) != source);
        (private && secondary, a.is_ipv6(), private, secondary, *a)
    });
    addrs.dedup();
    if addrs.iter().any(|a| !a.ip().is_loopback()) {
        addrs.retain(|a| !a.ip().is_loopback());
    }
    addrs.truncate(DIRECT_ADDRESSES_MAX);
    addrs
}

/// Measures the NAT mapping once per public address.
#[derive(Default)]
struct MappingWatch {
    asked_at: Option<SocketAddr>,
    asking: Option<tokio::task::JoinHandle<Option<bool>>>,
    varies: Option<bool>,
}

impl MappingWatch {
    fn check(&mut self, shared: &Shared, public: Option<SocketAddr>) {
        let ip = |a: Option<SocketAddr>| a.map(|a| a.ip());
        if public.is_none() || ip(public) == ip(self.asked_at) || self.asking.is_some() {
            return;
        }
        self.asked_at = public;
        let book = shared.book.clone();
        self.asking = Some(task::spawn(async move { mapping::varies(&book).await }));
    }

    /// Waits for the running measurement. Never completes if there is none.
    async fn answer(&mut self) -> Option<bool> {
        let Some(asking) = &mut self.asking else { return std::future::pending().await };
        let varies = asking.await.ok().flatten();
        self.asking = None;
        varies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_bridges_do_not_displace_reachable_addresses() {
        let best: [SocketAddr; 3] =
            ["203.0.113.7:1", "192.168.1.2:1", "[2001:db8::1]:1"].map(|a| a.parse().unwrap());
        let bridges = (0..40).map(|n| SocketAddr::from(([10, n, 0, 1], 1)));
        let chosen = useful(bridges.chain(best).collect(), None, Some(best[1].ip()));
        assert_eq!(chosen[..3], best);
        assert_eq!(chosen.len(), DIRECT_ADDRESSES_MAX);
    }
}
