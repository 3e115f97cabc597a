//! Runs either side of a port prediction attempt.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use homing_core::ports::limits::{
    OPENINGS_MAX, PORT_MIN, PROBE_MAX, PROBES_MAX, PROBES_PER_SECOND, SOCKETS, SOCKETS_MIN,
};
use homing_os::task::SpawnBoxed;
use iroh_relay::quic::{QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON, QuicClient};
use sha2::{Digest, Sha256};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::probe::{Kind, PROBE_BYTES, Probes};
use super::punch::{self, HopLimit};
use crate::limits::{CLOSE_TIMEOUT, OPENING_PERIOD, PORT_FREE_POLL, PROBE_TICK, SETTLE_TICK};
use crate::mapping;
use crate::relay_book::RelayBook;

/// The number of probes per tick.
const BATCH: u32 = PROBES_PER_SECOND * PROBE_TICK.as_millis() as u32 / 1_000;

/// The rounds whose probes open only the nearest NAT; later rounds are for nested NATs.
///
/// A probe that reaches a container host blocks its port pair (see [`punch`]). Once the peer
/// guesses such a port, Linux gives all its later guesses another source port, so they all fail.
const LIMITED_ROUNDS: u32 = 2;
const _: () = assert!(LIMITED_ROUNDS < OPENINGS_MAX);

/// A socket and the peer address it can reach.
pub(super) type SocketPath = (UdpSocket, SocketAddr);

/// Opens a socket and measures its external address, on which all discovery servers must agree.
pub(super) async fn measure(book: &Arc<RelayBook>) -> Option<(UdpSocket, SocketAddrV4)> {
    let endpoint = noq::Endpoint::client((Ipv4Addr::UNSPECIFIED, 0).into()).ok()?;
    let local = endpoint.local_addr().ok()?;
    let client = QuicClient::new(endpoint.clone(), book.client_config());
    let servers = mapping::servers(book);
    let asked = servers.iter().map(|(relay, port)| mapping::observed(book, &client, relay, *port));
    let seen = futures_util::future::join_all(asked).await;
    let seen: BTreeSet<SocketAddr> = seen.into_iter().flatten().collect();
    endpoint.close(QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON);
    timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await.ok();
    drop((endpoint, client));
    let (Some(SocketAddr::V4(at)), 1) = (seen.first(), seen.len()) else { return None };
    // Rebind the port, because QUIC's socket has options that coalesce datagrams.
    let again = async {
        loop {
            match UdpSocket::bind(local).await {
                Ok(socket) => return socket,
                Err(_) => sleep(PORT_FREE_POLL).await,
            }
        }
    };
    Some((timeout(CLOSE_TIMEOUT, again).await.ok()?, *at))
}

/// Probes random ports of the symmetric NAT until one of the peer's sockets answers.
pub(super) async fn knock(
    socket: UdpSocket,
    probes: &Probes,
    secret: &[u8; 32],
    ip: Ipv4Addr,
) -> Option<SocketPath> {
    let mut targets = Targets { secret, ip, next: 0 };
    let mut tick = ticking(PROBE_TICK);
    let mut settle = ticking(SETTLE_TICK);
    let mut chosen: Option<SocketAddr> = None;
    let mut buffer = [0; 64];

    let work = async {
        loop {
            tokio::select! {
                received = socket.recv_from(&mut buffer) => {
                    let Ok((count, from)) = received else { continue };
                    if from.ip() != ip {
                        continue;
                    }
                    match probes.read(&buffer[..count]) {
                        // Several sockets may answer, and both sides must settle on one.
                        Some(Kind::Open | Kind::Hit) if chosen.is_none() => {
                            chosen = Some(from);
                            settle.reset_immediately();
                        }
                        Some(Kind::Agreed) if chosen == Some(from) => return from,
                        _ => {}
                    }
                }
                _ = settle.tick(), if chosen.is_some() => {
                    let to = chosen.expect("just looked");
                    socket.send_to(probes.write(Kind::Settle), to).await.ok();
                }
                _ = tick.tick(), if chosen.is_none() && targets.next < PROBES_MAX => {
                    for target in targets.by_ref().take(BATCH as usize) {
                        socket.send_to(probes.write(Kind::Knock), target).await.ok();
                    }
                }
            }
        }
    };

    let found = timeout(PROBE_MAX, work).await.ok();
    tracing::debug!(knocked = targets.next, ?found, "port prediction, easy side");
    found.map(|peer| (socket, peer))
}

/// A pseudorandom sequence of ports, derived from the attempt's secret.
struct Targets<'a> {
    secret: &'a [u8; 32],
    ip: Ipv4Addr,
    next: u32,
}

impl Iterator for Targets<'_> {
    type Item = SocketAddr;

    fn next(&mut self) -> Option<SocketAddr> {
        if self.next == PROBES_MAX {
            return None;
        }
        self.next += 1;
        let mut hash = Sha256::new();
        hash.update(b"homing port target v1");
        hash.update(self.secret);
        hash.update(self.next.to_be_bytes());
        let number = hash.finalize();
        let number = u32::from_be_bytes([number[0], number[1], number[2], number[3]]);
        let ports = u32::from(u16::MAX) + 1 - u32::from(PORT_MIN);
        let port = u32::from(PORT_MIN) + number % ports;
        Some((self.ip, u16::try_from(port).expect("below 65,536")).into())
    }
}

/// Opens the symmetric side's sockets. Returns `None` if too few are available.
pub(super) async fn open() -> Option<Vec<Arc<UdpSocket>>> {
    let mut sockets = Vec::with_capacity(SOCKETS);
    while sockets.len() < SOCKETS {
        match UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await {
            Ok(socket) => sockets.push(Arc::new(socket)),
            Err(error) => {
                tracing::debug!(%error, sockets = sockets.len(), "cannot open more sockets");
                break;
            }
        }
    }
    (sockets.len() >= SOCKETS_MIN).then_some(sockets)
}

/// Sends one paced probe from each socket. Rounds are counted from 1.
pub(super) async fn fan(sockets: &[Arc<UdpSocket>], probes: &Probes, at: SocketAddrV4, round: u32) {
    let limit = if round <= LIMITED_ROUNDS { HopLimit::FirstRouter } else { HopLimit::Unlimited };
    let mut tick = ticking(PROBE_TICK);
    for batch in sockets.chunks(BATCH as usize) {
        tick.tick().await;
        for socket in batch {
            punch::send(socket, probes.write(Kind::Open), at.into(), limit).await.ok();
        }
    }
}

/// Answers probes on all sockets until the peer selects one.
pub(super) async fn wait(
    sockets: Vec<Arc<UdpSocket>>,
    probes: &Probes,
    at: SocketAddrV4,
) -> Option<SocketPath> {
    let (received, mut arrivals) = mpsc::channel(64);
    let mut readers = JoinSet::new();
    for (index, socket) in sockets.iter().cloned().enumerate() {
        readers.spawn_boxed(read(index, socket, probes.clone(), at, received.clone()));
    }

    let work = async {
        let mut openings = 1;
        let mut again = ticking(OPENING_PERIOD);
        // The first tick comes at once, and the caller has already sent the first round.
        again.tick().await;
        loop {
            tokio::select! {
                Some((index, from, kind)) = arrivals.recv() => {
                    let socket: &UdpSocket = &sockets[index];
                    if kind == Kind::Settle {
                        socket.send_to(probes.write(Kind::Agreed), from).await.ok();
                        return (index, from);
                    }
                    socket.send_to(probes.write(Kind::Hit), from).await.ok();
                }
                _ = again.tick(), if openings < OPENINGS_MAX => {
                    openings += 1;
                    fan(&sockets, probes, at, openings).await;
                }
            }
        }
    };

    let found = timeout(PROBE_MAX, work).await.ok();
    // The readers must have dropped their references before the chosen socket can be taken.
    readers.shutdown().await;
    tracing::debug!(?found, "port prediction, symmetric side");

    let (index, peer) = found?;
    let socket = sockets.into_iter().nth(index).expect("it was heard from");
    Arc::into_inner(socket).map(|socket| (socket, peer))
}

async fn read(
    index: usize,
    socket: Arc<UdpSocket>,
    probes: Probes,
    at: SocketAddrV4,
    received: mpsc::Sender<(usize, SocketAddr, Kind)>,
) {
    let mut buffer = [0; 64];
    loop {
        let Ok((n, from)) = socket.recv_from(&mut buffer).await else { continue };
        let kind = probes.read(&buffer[..n.min(PROBE_BYTES + 1)]);
        let ours =
            kind.filter(|k| from.ip() == *at.ip() && matches!(k, Kind::Knock | Kind::Settle));
        if let Some(kind) = ours
            && received.send((index, from, kind)).await.is_err()
        {
            return;
        }
    }
}

pub(super) fn ticking(period: Duration) -> tokio::time::Interval {
    let mut tick = interval(period);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_suffice_both_before_and_after_probes_can_reach_the_peers_nat() {
        let miss = |guesses| (1.0 - SOCKETS as f64 / f64::from(u16::MAX - PORT_MIN)).powf(guesses);
        let early = (OPENING_PERIOD * LIMITED_ROUNDS).as_secs_f64() * f64::from(PROBES_PER_SECOND);
        assert!(miss(early) < 0.004, "a container depends on the early guesses");
        let late = f64::from(PROBES_MAX) - early;
        assert!(miss(late) < 0.1, "a nested NAT without a firewall depends on the late ones");
    }
}
