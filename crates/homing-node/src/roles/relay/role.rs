//! Runs a [`RelayServer`] inside the daemon and publishes its URL and its operator's record.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::num::NonZeroU32;

use homing_api::agent::ServedRelay;
use homing_base::fleet::FleetId;
use homing_base::{NodeId, Record, RelayRef};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::handles::agent::AgentHandle;
use crate::resources::config::{RelayAccess as Access, RelayConfig as RelaySettings};
use crate::resources::home::Home;
use crate::resources::transport::WellKnown;
use crate::roles::relay::fleet_access::FleetAccess;
use crate::roles::relay::{
    RelayAccess, RelayConfig, RelayCounts, RelayError, RelayServer, RelayTls,
};

/// A relay that this daemon serves.
pub(crate) struct RelayRole {
    server: Mutex<Option<RelayServer>>,
    listen: SocketAddr,
    reference: RelayRef,
    /// The allow-list, which is empty for an open relay.
    allowed: Vec<NodeId>,
    well_known: watch::Sender<Vec<u8>>,
}

impl RelayRole {
    /// Starts the relay of `owner`.
    pub(crate) async fn start(
        settings: &RelaySettings,
        home: &Home,
        owner: NodeId,
    ) -> Result<Self, RelayError> {
        let (well_known, document) = watch::channel(Vec::new());
        let allowed = match settings.access {
            Access::Open => Vec::new(),
            // The operator's own node uses the relay too.
            Access::Allow => settings.allow.iter().copied().chain([owner]).collect(),
        };
        let server = RelayServer::start(RelayConfig {
            listen: settings.listen,
            quic_port: settings.quic_port,
            tls: tls(settings, home),
            access: access(settings, &allowed),
            rate_limit_bytes_per_second: NonZeroU32::new(settings.rate_limit_bytes_per_second),
            well_known: document,
        })
        .await?;
        let listen = server.addr();
        let host = settings.hostname.clone().unwrap_or_else(|| own_host(listen).to_string());
        let reference = server.relay_ref(&host);
        Ok(Self { server: Mutex::new(Some(server)), listen, reference, allowed, well_known })
    }

    /// Admits the members of these fleets in addition to the allow-list.
    pub(crate) fn admit_fleets(&self, fleets: &[FleetId], agent: &AgentHandle) {
        if let Some(server) = self.server().as_ref().filter(|_| !fleets.is_empty()) {
            server.admit_fleets(FleetAccess::start(fleets, agent));
        }
    }

    /// Returns the value that clients pass to `--relay`.
    pub(crate) fn reference(&self) -> &RelayRef {
        &self.reference
    }

    /// Describes the relay for `homing info`.
    pub(crate) fn facts(&self) -> ServedRelay {
        ServedRelay {
            relay: self.reference.clone(),
            listen: self.listen,
            quic_listen: self
                .reference
                .quic_port
                .map(|port| SocketAddr::new(self.listen.ip(), port)),
            clients: self.counts().clients as u64,
            allowed: self.allowed.clone(),
        }
    }

    pub(crate) fn counts(&self) -> RelayCounts {
        self.server().as_ref().map(RelayServer::counts).unwrap_or_default()
    }

    /// Updates the document served at `/.well-known/homing`.
    pub(crate) fn publish(&self, record: &Record, direct: &[SocketAddr]) {
        let document = WellKnown { record: record.bytes().to_vec(), direct: direct.to_vec() };
        let bytes = homing_base::cbor::encode(&document);
        self.well_known.send_if_modified(|old| {
            let changed = *old != bytes;
            *old = bytes;
            changed
        });
    }

    /// Disconnects the clients and frees the ports.
    pub(crate) async fn stop(&self) {
        let server = self.server().take();
        if let Some(server) = server {
            server.stop().await;
        }
    }

    fn server(&self) -> parking_lot::MutexGuard<'_, Option<RelayServer>> {
        self.server.lock()
    }
}

pub(crate) fn tls(settings: &RelaySettings, home: &Home) -> RelayTls {
    match (&settings.cert, &settings.key) {
        (Some(certificate), Some(key)) => {
            RelayTls::Given { certificate: certificate.clone(), key: key.clone() }
        }
        _ => RelayTls::SelfMade { dir: home.dir().to_owned() },
    }
}

fn access(settings: &RelaySettings, allowed: &[NodeId]) -> RelayAccess {
    match settings.access {
        Access::Open => RelayAccess::Open,
        Access::Allow => RelayAccess::AllowList(allowed.iter().copied().collect::<BTreeSet<_>>()),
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
