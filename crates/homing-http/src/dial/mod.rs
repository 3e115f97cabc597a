//! Opens every outgoing TCP connection to a named host.
//!
//! ```text
//! host ── names: one shared look-up, or the last good addresses ── race (RFC 8305) ──► TcpStream
//! ```
//! A look-up has no timeout but the system resolver's. A caller with a timeout of its own calls
//! [`look_up`] before it starts the clock. Not here: when to try again.

mod names;
mod race;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use self::names::Name;
pub use self::names::{HostReport, expire_names, report};
use self::race::Race;

/// How long the addresses of an unauthenticated host stand in for an answer. They may since have
/// been given to another host.
const STALE_MAX: Duration = Duration::from_secs(60);

/// How to connect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dial {
    /// Uses the last good addresses however old they are, for a host that must prove who it is.
    pub keeps_addresses: bool,
    /// The largest TCP segment in either direction, for paths that lose full packets.
    pub segment_bytes: Option<u32>,
    /// The time allowed once there is an address.
    pub timeout: Option<Duration>,
    /// The failures so far, if the caller will soon try again. Such a dial ends early after a
    /// refusal, and a repeated one tries only two addresses.
    pub round: Option<u32>,
}

/// Connects to a host name or IP address.
///
/// # Errors
/// As [`Dial::tcp`].
pub async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    Dial::default().tcp(host, port).await
}

/// Returns a host's addresses, with port 0.
///
/// # Errors
/// As [`Dial::look_up`].
pub async fn look_up(host: &str) -> io::Result<Vec<SocketAddr>> {
    Dial::default().look_up(host).await
}

/// Connects to whichever of these addresses answers first, trying at most `tried_max`.
///
/// # Errors
/// If all of them fail.
pub async fn any(addresses: &[SocketAddr], tried_max: usize) -> io::Result<TcpStream> {
    let mut addresses = race::order(addresses, None, 0);
    addresses.truncate(tried_max);
    Race::new(Dial::default(), &addresses, None).run().await
}

impl Dial {
    /// Returns the settings for a relay, a proxy or a server with TLS.
    #[must_use]
    pub fn keeping_addresses() -> Self {
        Self { keeps_addresses: true, ..Self::default() }
    }

    /// Returns a host's addresses, with port 0.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if the look-up fails and no earlier answer can stand in.
    pub async fn look_up(self, host: &str) -> io::Result<Vec<SocketAddr>> {
        match bare(host).parse() {
            Ok(ip) => Ok(vec![SocketAddr::new(ip, 0)]),
            Err(_) => Name::shared(bare(host))?.addresses(self.stale_max()).await,
        }
    }

    /// Connects to a host name or IP address.
    ///
    /// # Errors
    /// If the name does not resolve, all its addresses fail, or the timeout passes.
    pub async fn tcp(self, host: &str, port: u16) -> io::Result<TcpStream> {
        match bare(host).parse() {
            Ok(ip) => Race::new(self, &[SocketAddr::new(ip, port)], None).run().await,
            Err(_) => Box::pin(self.to_name(&Name::shared(bare(host))?, port)).await,
        }
    }

    /// Races a name's addresses. If the name moves meanwhile, its new ones join in.
    async fn to_name(self, name: &Name, port: u16) -> io::Result<TcpStream> {
        let addresses = with_port(name.addresses(self.stale_max()).await?, port);
        let mut race = Race::new(self, &addresses, name.winner());
        loop {
            let outcome = tokio::select! {
                outcome = race.run() => outcome,
                later = name.next_answer() => {
                    race.add(&with_port(later, port));
                    continue;
                }
            };
            if let Ok(stream) = &outcome {
                name.on_connected(stream.peer_addr().ok(), race.is_ipv6_silent());
            } else if self.round.is_none() && race.add(&with_port(name.answer().await, port)) {
                continue;
            }
            return outcome;
        }
    }

    fn stale_max(self) -> Duration {
        if self.keeps_addresses { Duration::MAX } else { STALE_MAX }
    }
}

/// reqwest races the two families itself.
impl reqwest::dns::Resolve for Dial {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let dial = *self;
        Box::pin(async move {
            let addresses = dial.look_up(name.as_str()).await?;
            Ok(Box::new(addresses.into_iter()) as reqwest::dns::Addrs)
        })
    }
}

/// Strips the brackets that an IPv6 address has in a URL.
pub(crate) fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    for address in &mut addresses {
        address.set_port(port);
    }
    addresses
}
