//! Races TCP connections to the addresses of one host (RFC 8305 §4 and §5).

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep_until};

use super::Dial;

/// The head start of each address over the next (RFC 8305 §8).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// When TCP repeats a SYN (RFC 6298 §2).
const SYN_REPEATED_AFTER: Duration = Duration::from_secs(1);

/// The connections that are being tried.
pub(super) struct Race {
    dial: Dial,
    /// The address that connected last time.
    favourite: Option<SocketAddr>,
    known: Vec<SocketAddr>,
    waiting: VecDeque<SocketAddr>,
    unanswered: Vec<SocketAddr>,
    running: FuturesUnordered<BoxFuture<'static, (SocketAddr, io::Result<TcpStream>)>>,
    began: Instant,
    next_start: Instant,
    deadline: Option<Instant>,
    /// The most telling failure so far.
    error: Option<io::Error>,
    is_ipv6_silent: bool,
}

impl Race {
    pub(super) fn new(dial: Dial, addresses: &[SocketAddr], favourite: Option<SocketAddr>) -> Self {
        let began = Instant::now();
        let favourite = favourite.filter(|favourite| addresses.contains(favourite));
        Self {
            dial,
            favourite,
            known: addresses.to_vec(),
            waiting: order(addresses, favourite, dial.round.unwrap_or(0)).into(),
            unanswered: Vec::new(),
            running: FuturesUnordered::new(),
            began,
            next_start: began,
            deadline: dial.timeout.map(|timeout| began + timeout),
            error: None,
            is_ipv6_silent: false,
        }
    }

    /// Lets those of `addresses` join that are new, and returns whether there are any.
    pub(super) fn add(&mut self, addresses: &[SocketAddr]) -> bool {
        let mut new = order(addresses, None, 0);
        new.retain(|address| !self.known.contains(address));
        self.known.extend(&new);
        self.waiting.extend(&new);
        !new.is_empty()
    }

    /// Returns the first connection. The race goes on if this is cancelled and called again.
    pub(super) async fn run(&mut self) -> io::Result<TcpStream> {
        while !self.running.is_empty() || self.start_next() {
            tokio::select! {
                biased;
                Some((address, outcome)) = self.running.next() => match outcome {
                    Ok(stream) => {
                        self.on_success(address);
                        return Ok(stream);
                    }
                    Err(error) => self.on_failure(address, error),
                },
                () = sleep_until(self.next_start), if !self.waiting.is_empty() => {
                    self.start_next();
                }
                () = sleep_until(self.deadline.unwrap_or(self.began)), if self.deadline.is_some() => {
                    let silence = || io::Error::new(ErrorKind::TimedOut, "its port does not answer");
                    return Err(self.error.take().filter(is_refusal).unwrap_or_else(silence));
                }
            }
        }
        Err(self.error.take().unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
    }

    /// Returns whether IPv4 has won although IPv6 started earlier.
    pub(super) fn is_ipv6_silent(&self) -> bool {
        self.is_ipv6_silent
    }

    fn start_next(&mut self) -> bool {
        let Some(address) = self.waiting.pop_front() else { return false };
        let bytes = self.dial.segment_bytes;
        self.running.push(Box::pin(async move { (address, connect(address, bytes).await) }));
        self.unanswered.push(address);
        self.next_start = Instant::now() + ATTEMPT_DELAY;
        true
    }

    fn on_success(&mut self, winner: SocketAddr) {
        // When a host comes back, chance decides whose repeated SYN arrives first.
        self.is_ipv6_silent = winner.is_ipv4()
            && self.unanswered.first().is_some_and(SocketAddr::is_ipv6)
            && self.began.elapsed() < SYN_REPEATED_AFTER;
    }

    fn on_failure(&mut self, address: SocketAddr, error: io::Error) {
        self.unanswered.retain(|other| *other != address);
        // The server is down, and waiting for a silent address would only delay the next round.
        let is_down = self.dial.round.is_some_and(|round| {
            is_refusal(&error) && self.favourite.map_or(round > 0, |it| it == address)
        });
        if is_down {
            let soon = Instant::now() + self.began.elapsed() + ATTEMPT_DELAY;
            self.deadline = Some(self.deadline.map_or(soon, |deadline| deadline.min(soon)));
        }
        if !self.error.as_ref().is_some_and(is_refusal) {
            self.error = Some(error);
        }
        self.start_next();
    }
}

/// Alternates between the families, beginning with the one that the system prefers.
///
/// After the first round, it keeps only the favourite and one other, each in its turn. An outage
/// thus costs the same however many addresses the host has.
pub(super) fn order(
    addresses: &[SocketAddr],
    favourite: Option<SocketAddr>,
    round: u32,
) -> Vec<SocketAddr> {
    let mut ordered = addresses.to_vec();
    ordered.sort_by_cached_key(|address| {
        let mut family = addresses.iter().filter(|other| other.is_ipv6() == address.is_ipv6());
        family.position(|other| other == address)
    });
    ordered.dedup();
    if round > 0 && ordered.len() > 2 {
        let favourite = favourite.unwrap_or(ordered[0]);
        let mut others = ordered.iter().copied().filter(|address| *address != favourite);
        let other = others.nth(round as usize % (ordered.len() - 1));
        ordered.retain(|address| *address == favourite || Some(*address) == other);
    }
    ordered
}

fn is_refusal(error: &io::Error) -> bool {
    error.kind() == ErrorKind::ConnectionRefused
}

async fn connect(address: SocketAddr, segment_bytes: Option<u32>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // The SYN announces the size, which limits the server's segments too. macOS accepts it only later.
    let unset = segment_bytes.filter(|size| setsockopt(&socket, sockopt::TcpMaxSeg, size).is_err());
    let stream = socket.connect(address).await?;
    if let Some(size) = unset {
        setsockopt(&stream, sockopt::TcpMaxSeg, &size).ok();
    }
    stream.set_nodelay(true).ok();
    Ok(stream)
}
