//! Reports this node's relays, addresses and NAT behaviour to the core whenever they change.
//!
//! The node is online if it is connected to a relay, or has none.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use homing_core::io::{EndpointFacts, Input};
use homing_core::message::Network;
use homing_os::task;
use homing_types::ip::is_public;
use homing_types::limits::{DIRECT_ADDRESSES_MAX, RELAYS_MAX};
use homing_types::{Address, RelayRef};
use iroh::{EndpointAddr, Watcher};

use crate::bridges::{self, Likeness};
use crate::doors::{Doors, Pair};
use crate::limits::MAPPING_ATTEMPTS;
use crate::network_watch::{has_only_loopback, own_v4};
use crate::relays::Relays;
use crate::shared::Shared;
use crate::tasks::Tasks;
use crate::types::{TransportConfig, TransportEvent};
use crate::{detour, mapping};

/// Returns the facts available before any measurement.
pub(crate) fn at_start(doors: &Doors, relays: &Relays, config: &TransportConfig) -> EndpointFacts {
    let relays: Vec<_> = relays.usable().into_iter().take(RELAYS_MAX).collect();
    let direct = doors.pair().map_or_default(|pair| real_addresses(&pair.main.addr()));
    EndpointFacts {
        direct: useful(direct, own(config), own_v4(), &bridges::read()),
        publish_direct: doors.single(),
        online: relays.is_empty(),
        relays,
        network: Network::default(),
    }
}

/// Starts reporting the facts.
pub(crate) fn spawn(shared: &Arc<Shared>, config: &TransportConfig, tasks: &Tasks) {
    tasks.spawn(watch(shared.clone(), own(config)));
}

/// Returns the agent's overlay address, which must not be advertised because it routes through this
/// transport.
fn own(config: &TransportConfig) -> Option<IpAddr> {
    config.identity.as_ref().map(|key| Address::of(&key.node_id()).ip().into())
}

async fn watch(shared: Arc<Shared>, own: Option<IpAddr>) {
    let Some(Pair { main, .. }) = shared.doors.pair() else { return };
    let mut addrs = main.watch_addr();
    let mut report = main.net_report();
    let mut relay_states = shared.relays.changed.subscribe();
    let mut mapping = MappingWatch::default();

    // The core gets the first facts at once, without waiting for a relay.
    let first = shared.facts.borrow().clone();
    if !shared.emit(TransportEvent::Input(Input::Endpoint(Box::new(first)))).await {
        return;
    }

    loop {
        // iroh advertises peers' forwarder entries as ours for a moment, but they are no way to
        // this node.
        let mut direct = real_addresses(&addrs.get());
        let shown = shared.ports.shown();
        direct.retain(|addr| !shown.contains(addr));

        // iroh forgets its report while discovery rests.
        let measured = report.get().or_else(|| shared.report.lock().clone());
        shared.report.lock().clone_from(&measured);
        mapping.check(&shared, measured.as_ref().and_then(|r| r.global_v4.map(SocketAddr::V4)));

        let connected = shared.relays.connected();
        // A failed UDP probe proves nothing unless the relay that was asked is up. This node's
        // own relay may be out of reach at its public address, and yet serve everyone else.
        let is_own = |relay: &_| shared.book.own.as_ref().is_some_and(|own| own.public == *relay);
        let asked =
            shared.book.discovery().filter(|relay| connected.contains(relay) && !is_own(relay));
        let measured =
            measured.filter(|report| report.has_udp() || asked.as_ref().is_some_and(is_testable));

        let relays: Vec<_> = shared.relays.usable().into_iter().take(RELAYS_MAX).collect();
        let facts = EndpointFacts {
            direct: useful(direct, own, own_v4(), &bridges::read()),
            publish_direct: shared.doors.single(),
            online: relays.is_empty() || !connected.is_empty(),
            relays,
            network: measured.map_or_default(|report| network(&report, mapping.varies)),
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
            changed = relay_states.changed() => if changed.is_err() { return },
            varies = mapping.answer() => mapping.varies = varies,
        }
    }
}

/// iroh sends no probe from a host with only loopback, although UDP reaches a relay on that host.
fn is_testable(relay: &RelayRef) -> bool {
    let is_here = |host| relay.authority().starts_with(host);
    !(["127.", "[::1]", "localhost:"].into_iter().any(is_here) && has_only_loopback())
}

fn real_addresses(main: &EndpointAddr) -> Vec<SocketAddr> {
    main.ip_addrs().copied().filter(|it| !detour::is_internal(main.id, *it)).collect()
}

fn network(report: &iroh::unstable_net_report::NetReport, varies: Option<bool>) -> Network {
    Network { udp_v4: Some(report.udp_v4), udp_v6: Some(report.udp_v6), mapping_varies: varies }
}

/// Selects the addresses to advertise, best first, because a DHT contact carries only the first.
///
/// Within each family, public addresses and the default route's `source` come before those of
/// other networks, and container bridges last. Loopback is kept only if there is nothing else.
fn useful(
    mut addrs: Vec<SocketAddr>,
    own: Option<IpAddr>,
    source: Option<IpAddr>,
    interfaces: &BTreeMap<IpAddr, Likeness>,
) -> Vec<SocketAddr> {
    addrs.retain(|a| Some(a.ip()) != own);
    addrs.sort_unstable_by_key(|a| {
        let (private, secondary) = (!is_public(a.ip()), Some(a.ip()) != source);
        let likeness = interfaces.get(&a.ip()).copied().unwrap_or_default();
        let is_minor = secondary && (private || likeness.is_bridge());
        (is_minor.then_some(likeness), a.is_ipv6(), private, secondary, *a)
    });
    addrs.dedup();
    if addrs.iter().any(|a| !a.ip().is_loopback()) {
        addrs.retain(|a| !a.ip().is_loopback());
    }
    addrs.truncate(DIRECT_ADDRESSES_MAX);
    addrs
}

/// Measures the NAT mapping at each public address, and again if the answers were lost.
#[derive(Default)]
struct MappingWatch {
    asked_at: Option<IpAddr>,
    attempts_left: u8,
    asking: Option<tokio::task::JoinHandle<Option<bool>>>,
    varies: Option<bool>,
}

impl MappingWatch {
    fn check(&mut self, shared: &Shared, public: Option<SocketAddr>) {
        if self.asking.is_none() && public.is_some_and(|public| self.take_attempt(public.ip())) {
            let book = shared.book.clone();
            self.asking = Some(task::spawn(async move { mapping::varies(&book).await }));
        }
    }

    /// Returns whether to measure at `public` now.
    fn take_attempt(&mut self, public: IpAddr) -> bool {
        if self.asked_at.replace(public) != Some(public) {
            self.attempts_left = MAPPING_ATTEMPTS;
        } else if self.varies.is_some() || self.attempts_left == 0 {
            return false;
        }
        self.attempts_left -= 1;
        true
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
    fn the_mapping_is_measured_again_only_while_it_is_unknown_or_after_a_move() {
        let [here, there] = [1, 2].map(|n| IpAddr::from([203, 0, 113, n]));
        let mut watch = MappingWatch::default();
        assert_eq!([here; 4].map(|at| watch.take_attempt(at)), [true, true, true, false]);
        watch.varies = Some(true);
        assert_eq!([there; 2].map(|at| watch.take_attempt(at)), [true, false]);
    }

    #[test]
    fn a_network_without_the_default_route_comes_before_a_hundred_bridges() {
        let netmask = IpAddr::from([255, 255, 255, 0]);
        for (name, host) in [("eth1", 7), ("eth1", 1), ("br0", 7)] {
            for [a, b] in [[10, 0], [198, 18]] {
                let real = IpAddr::from([192, 168, 200, host]);
                let all = (0..100_u8)
                    .map(|n| (format!("br-{n:x}"), IpAddr::from([a, b, n, 1]), netmask))
                    .chain([(name.to_owned(), real, netmask)]);
                let rated = bridges::rate(all);
                let addrs = rated.keys().map(|ip| SocketAddr::new(*ip, 1)).collect();
                assert_eq!(useful(addrs, None, None, &rated)[0].ip(), real);
            }
        }
    }

    #[test]
    fn container_bridges_do_not_displace_reachable_addresses() {
        let best: [SocketAddr; 3] =
            ["203.0.113.7:1", "192.168.1.2:1", "[2001:db8::1]:1"].map(|a| a.parse().unwrap());
        let bridges = (0..40).map(|n| SocketAddr::from(([10, n, 0, 1], 1)));
        let chosen =
            useful(bridges.chain(best).collect(), None, Some(best[1].ip()), &BTreeMap::new());
        assert_eq!(chosen[..3], best);
        assert_eq!(chosen.len(), DIRECT_ADDRESSES_MAX);
    }
}
