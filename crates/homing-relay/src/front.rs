//! How clients reach the relay: the URL that they dial, and where their TLS ends.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use homing_home::config::RelaySettings;
use homing_types::RelayRef;

/// What the operator has said about the way to the relay. By default, clients reach it directly.
#[derive(Default)]
pub(crate) struct Front {
    /// The URL of a proxy or a mapped port.
    pub(crate) public_url: Option<RelayRef>,
    /// The host name or address, if that is all that the relay cannot see for itself.
    pub(crate) hostname: Option<String>,
    /// Whether a proxy ends TLS. Only address discovery then uses the certificate.
    pub(crate) is_plain_http: bool,
}

/// What a relay knows about its own sockets.
#[derive(Clone, Copy)]
pub(crate) struct Listener {
    pub(crate) addr: SocketAddr,
    pub(crate) has_tls: bool,
    pub(crate) pin: Option<[u8; 32]>,
    pub(crate) quic_port: Option<u16>,
}

impl Front {
    pub(crate) fn of(settings: &RelaySettings) -> Self {
        Self {
            public_url: settings.public_url.clone(),
            hostname: settings.hostname.clone(),
            is_plain_http: settings.plain_http,
        }
    }

    /// Returns the value that clients pass to `--relay`.
    pub(crate) fn reference(&self, listener: Listener) -> RelayRef {
        match (&self.public_url, &self.hostname) {
            (Some(public), _) => RelayRef {
                url: public.url.clone(),
                pin: public.pin.or(listener.pin),
                quic_port: public.quic_port.or(listener.quic_port),
            },
            (None, Some(hostname)) => listener.reference(hostname),
            (None, None) => listener.reference(&own_host(listener.addr).to_string()),
        }
    }

    /// Returns whether a proxy may end the clients' TLS, and connect with TLS of its own.
    pub(crate) fn may_end_tls(&self) -> bool {
        self.public_url.as_ref().is_some_and(|url| url.pin.is_none())
    }
}

impl Listener {
    /// Returns the URL and pin for clients that reach this listener as `host`.
    pub(crate) fn reference(self, host: &str) -> RelayRef {
        let scheme = if self.has_tls { "https" } else { "http" };
        let host = match host.parse::<IpAddr>() {
            Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
            _ => host.to_ascii_lowercase(),
        };
        let url = format!("{scheme}://{host}:{}/", self.addr.port());
        RelayRef { url, pin: self.pin, quic_port: self.quic_port }
    }
}

/// Guesses the public address from the listen address or the default route, without sending
/// anything.
fn own_host(listen: SocketAddr) -> IpAddr {
    if !listen.ip().is_unspecified() {
        return listen.ip();
    }
    let leaving = |bind: &str, to: &str| {
        let socket = UdpSocket::bind(bind).ok()?;
        // Documentation addresses (RFC 5737, RFC 3849): connecting a UDP socket only picks a route.
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    leaving("0.0.0.0:0", "192.0.2.1:9")
        .or_else(|| leaving("[::]:0", "[2001:db8::1]:9"))
        .unwrap_or(IpAddr::from([127, 0, 0, 1]))
}
