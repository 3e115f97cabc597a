//! Hop-limited hole punching, for Linux NATs without an INPUT firewall such as Docker hosts.
//!
//! Such a host tracks an early probe from the peer as a connection to itself. That entry occupies
//! the external port, so the container's own probe is given another one and ordinary hole punching
//! never succeeds. Both sides therefore start with probes that open their own NAT but expire before
//! the peer's, and raise the hop limit in step.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};

use homing_core::ports::limits::PROBE_MAX;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::attempt::{SocketPath, ticking};
use super::probe::{Kind, Probes};
use crate::limits::SETTLE_TICK;

/// An IP timestamp option with no free slot and an overflow count of 14. The first hop raises the
/// count to its maximum, and the second must discard the packet (RFC 791 §3.1). Unlike the TTL,
/// this also applies at the destination, which matters when both hosts are on one LAN.
const EXPIRING_TIMESTAMP: [u8; 8] = [68, 8, 9, 14 << 4, 0, 0, 0, 0];

/// Sets the IP options of later packets, where that is possible.
#[cfg(target_os = "linux")]
fn set_ip_options(socket: &UdpSocket, options: Vec<u8>) {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use nix::libc;
    use nix::sys::socket::sockopt::SetOsString;

    #[derive(Clone, Copy)]
    struct IpOptions;
    nix::setsockopt_impl!(IpOptions, libc::IPPROTO_IP, libc::IP_OPTIONS, OsString, SetOsString<'_>);
    nix::sys::socket::setsockopt(socket, IpOptions, &OsString::from_vec(options)).ok();
}

#[cfg(not(target_os = "linux"))]
fn set_ip_options(_: &UdpSocket, _: Vec<u8>) {}

/// How far a probe may travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HopLimit {
    /// Through the first router; the next machine discards it even if it is the destination.
    FirstRouter,
    /// Through this many routers.
    Routers(u32),
    Unlimited,
}

impl HopLimit {
    /// Returns the limit of the nth probe. The first step lasts 500 ms, long enough for the peer to
    /// be notified over the relay; steps of 200 ms then open up to five nested NATs.
    fn of_probe(nth: u32) -> Self {
        match nth {
            0..10 => Self::FirstRouter,
            10..30 => Self::Routers(1 + (nth - 10) / 4),
            _ => Self::Unlimited,
        }
    }
}

/// Sends one probe with a hop limit and restores the socket's settings.
pub(super) async fn send(
    socket: &UdpSocket,
    probe: &[u8],
    to: SocketAddr,
    limit: HopLimit,
) -> io::Result<usize> {
    let (routers, options) = match limit {
        HopLimit::FirstRouter => (1, EXPIRING_TIMESTAMP.to_vec()),
        HopLimit::Routers(routers) => (routers, Vec::new()),
        HopLimit::Unlimited => return socket.send_to(probe, to).await,
    };
    let ttl = socket.ttl()?;
    socket.set_ttl(routers + 1)?;
    // macOS and some sandboxes lack IP options; the TTL alone works if a router separates the hosts.
    set_ip_options(socket, options);
    let sent = socket.send_to(probe, to).await;
    set_ip_options(socket, Vec::new());
    socket.set_ttl(ttl)?;
    sent
}

/// Probes the peer's measured address until it confirms a probe. Both sides run this.
pub(super) async fn run(
    socket: UdpSocket,
    probes: &Probes,
    at: SocketAddrV4,
) -> Option<SocketPath> {
    let peer = SocketAddr::V4(at);
    let work = async {
        let (mut tick, mut buffer) = (ticking(SETTLE_TICK), [0; 64]);
        let (mut sent, mut open) = (0, false);
        loop {
            tokio::select! {
                received = socket.recv_from(&mut buffer) => {
                    let Ok((count, from)) = received else { continue };
                    if from != peer {
                        continue;
                    }
                    match probes.read(&buffer[..count]) {
                        Some(Kind::Agreed) => return,
                        Some(Kind::Settle) => {
                            // The peer's probe has got through, so ours need no hop limit.
                            open = true;
                            socket.send_to(probes.write(Kind::Agreed), peer).await.ok();
                        }
                        _ => {}
                    }
                }
                _ = tick.tick() => {
                    let limit = if open { HopLimit::Unlimited } else { HopLimit::of_probe(sent) };
                    send(&socket, probes.write(Kind::Settle), peer, limit).await.ok();
                    sent += 1;
                }
            }
        }
    };

    timeout(PROBE_MAX, work).await.ok()?;
    Some((socket, peer))
}
