//! Detects network changes, and detects a suspend by comparing two monotonic clocks. Linux says when
//! to look; other systems are polled.
//!
//! iroh migrates its sockets a quarter of a second after a change and does not notice a suspend.
//! This module notifies the [relays](crate::relays) immediately, and the core once iroh
//! has migrated. A change is a new source address or an interface coming back up. The source
//! address is found by connecting a UDP socket, which sends nothing.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod polling;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use homing_os::clock;
use homing_types::Mono;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::{NETLINK_RETRY_DELAY, NETWORK_DEBOUNCE, REBIND_DELAY, SLEEP_MIN};
use crate::pauses;
use crate::shared::Shared;
use crate::types::{Change, TransportEvent};
#[cfg(target_os = "linux")]
use linux as system;
#[cfg(not(target_os = "linux"))]
use polling as system;

/// Documentation addresses (RFC 5737, RFC 3849) stand for "somewhere on the internet".
const ROUTE_PROBES: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)), 9),
];

/// Watches for changes and publishes the latest one.
pub(crate) async fn run(shared: Arc<Shared>, notifier: watch::Sender<Option<Change>>) {
    let mut notifications = system::Notifications::open();
    let mut before = NetworkState::read();
    let mut clocks = Clocks::read();
    let mut alarm = system::ClockAlarm::open();
    let mut moving = false;
    let mut moved = std::pin::pin!(sleep(REBIND_DELAY));

    loop {
        let change = tokio::select! {
            received = notifications.next() => {
                if let Err(error) = received {
                    // The state is read again below, so lost notifications do not matter.
                    tracing::debug!(%error, "missed network change notifications");
                    sleep(NETLINK_RETRY_DELAY).await;
                }
                // Treat an address and the route that follows it as one change.
                sleep(NETWORK_DEBOUNCE).await;
                let now = NetworkState::read();
                let has_changed = now.differ_from(&before);
                before = now;
                has_changed.then_some(Change::Network)
            }
            () = &mut moved, if moving => {
                moving = false;
                shared.emit(TransportEvent::NetworkChanged).await;
                None
            }
            () = alarm.next() => {
                pauses::check();
                let earlier = std::mem::replace(&mut clocks, Clocks::read());
                (clocks.slept_since(&earlier) >= SLEEP_MIN).then_some(Change::Sleep)
            }
        };

        // After a suspend, even the same address may be on another network, and timers are behind.
        if change.is_some() {
            homing_http::dial::expire_names();
            notifier.send_replace(change);
            // The core is told only once iroh has had the time to migrate its sockets.
            moved.set(sleep(REBIND_DELAY));
            moving = true;
        }
    }
}

/// The current source addresses and active interfaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NetworkState {
    sources: [Option<IpAddr>; 2],
    /// Interfaces with a carrier.
    running: BTreeSet<String>,
}

impl NetworkState {
    fn read() -> Self {
        let up = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING;
        let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let running = interfaces
            .filter(|i| i.flags.contains(up) && !i.flags.contains(InterfaceFlags::IFF_LOOPBACK))
            .filter(|i| i.address.as_ref().is_some_and(is_configured));
        Self {
            sources: ROUTE_PROBES.map(source),
            running: running.map(|i| i.interface_name).collect(),
        }
    }

    /// Returns whether connectivity was gained or changed. Losing it requires no action.
    fn differ_from(&self, before: &Self) -> bool {
        let new_source =
            self.sources.iter().zip(&before.sources).any(|(n, b)| n.is_some() && n != b);
        let has_way = self.sources.iter().any(Option::is_some);
        new_source || (has_way && !self.running.is_subset(&before.running))
    }
}

/// Returns whether an interface address is more than link-local. The host's end of a container's
/// veth pair has no such address, so starting a container is not a network change.
fn is_configured(address: &SockaddrStorage) -> bool {
    address.as_sockaddr_in().is_some()
        || address.as_sockaddr_in6().is_some_and(|a| !a.ip().is_unicast_link_local())
}

/// Returns whether no interface but loopback is running.
pub(crate) fn has_only_loopback() -> bool {
    NetworkState::read().running.is_empty()
}

/// Returns the source address of the default IPv4 route, if there is one.
pub fn own_v4() -> Option<IpAddr> {
    ROUTE_PROBES.into_iter().filter(SocketAddr::is_ipv4).find_map(source)
}

/// Returns the MTU of the IPv4 route to `destination`, or else of the default route.
pub(crate) fn mtu_v4(destination: Option<SocketAddr>) -> Option<u32> {
    let mut destinations = destination.into_iter().chain(ROUTE_PROBES).filter(SocketAddr::is_ipv4);
    system::mtu(&destinations.find_map(route)?)
}

/// Returns the source address for packets to `destination`, or `None` if there is no route.
fn source(destination: SocketAddr) -> Option<IpAddr> {
    Some(route(destination)?.local_addr().ok()?.ip())
}

/// Returns a socket for which the kernel has chosen a route. Nothing is sent.
fn route(destination: SocketAddr) -> Option<std::net::UdpSocket> {
    let any: IpAddr = if destination.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = std::net::UdpSocket::bind((any, 0)).ok()?;
    socket.connect(destination).ok()?;
    Some(socket)
}

/// Monotonic time with and without suspends.
#[derive(Clone, Copy, Debug)]
struct Clocks {
    awake: Mono,
    all: Mono,
}

impl Clocks {
    fn read() -> Self {
        Self { awake: clock::awake_since_boot(), all: clock::since_boot() }
    }

    fn slept_since(&self, before: &Self) -> Duration {
        self.all.since(before.all).saturating_sub(self.awake.since(before.awake))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(source: Option<&str>, running: &[&str]) -> NetworkState {
        NetworkState {
            sources: [source.map(|ip| ip.parse().unwrap()), None],
            running: running.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[test]
    fn another_way_out_is_a_change_and_a_lost_one_is_not() {
        let home = at(Some("192.168.1.2"), &["eth0"]);
        assert!(!home.differ_from(&home));
        assert!(at(Some("10.0.0.7"), &["eth0"]).differ_from(&home), "another address");
        assert!(!at(None, &[]).differ_from(&home), "the cable is out");
        assert!(home.differ_from(&at(None, &[])), "and in again");
        assert!(home.differ_from(&at(Some("192.168.1.2"), &[])), "the carrier alone came back");
        assert!(!at(None, &["eth0"]).differ_from(&at(None, &[])), "no address yet");
    }

    #[test]
    fn only_time_that_the_awake_clock_missed_is_sleep() {
        let s = |seconds| Mono::default().after(Duration::from_secs(seconds));
        let before = Clocks { awake: s(100), all: s(200) };
        assert_eq!(Clocks { awake: s(190), all: s(290) }.slept_since(&before), Duration::ZERO);
        assert_eq!(
            Clocks { awake: s(101), all: s(801) }.slept_since(&before),
            Duration::from_secs(600)
        );
    }
}
