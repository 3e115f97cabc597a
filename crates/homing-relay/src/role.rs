//! Runs a [`RelayServer`] inside the daemon and publishes its URL and its operator's record.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU32;

use homing_api::agent::ServedRelay;
use homing_control::agent::AgentHandle;
use homing_home::config::{RelayAccess as Access, RelaySettings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_os::clock;
use homing_transport::limits::PROBE_DENIED;
use homing_transport::{OwnRelay, WellKnown};
use homing_types::fleet::FleetId;
use homing_types::{NodeId, Record, RelayRef};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::fleet_access::FleetAccess;
use crate::front::Front;
use crate::load::LoadReport;
use crate::{
    RelayAccess, RelayConfig, RelayCounts, RelayError, RelayServer, RelayTls, certificate,
};

/// A relay that this daemon serves.
pub struct RelayRole {
    server: Mutex<Option<RelayServer>>,
    listen: SocketAddr,
    /// The first UDP port that address discovery listens on; clients may know another.
    discovery_port: Option<u16>,
    reference: RelayRef,
    /// The URL that this node uses.
    local: RelayRef,
    /// The allow-list, which is empty for an open relay.
    allowed: Vec<NodeId>,
    well_known: watch::Sender<Vec<u8>>,
}

impl RelayRole {
    /// Starts the relay of `owner`.
    pub fn start(settings: &RelaySettings, home: &Home, owner: NodeId) -> Result<Self, RelayError> {
        check(settings, home)?;
        let (well_known, document) = watch::channel(Vec::new());
        let allowed = match settings.access {
            Access::Open => Vec::new(),
            // The operator's own node uses the relay too.
            Access::Allow => settings.allow.iter().copied().chain([owner]).collect(),
        };
        let config = RelayConfig {
            listen: settings.listen,
            quic_port: settings.quic_port,
            tls: tls(settings, home),
            access: access(settings, &allowed),
            rate_limit_bytes_per_second: NonZeroU32::new(settings.rate_limit_bytes_per_second),
            well_known: document,
        };
        let mut server = RelayServer::open(config, &Front::of(settings))?;
        let (listen, discovery_port) = (server.addr(), server.discovery.port());
        let reference = server.reference.clone();
        let local = server.listen_locally().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot listen on loopback, so the node uses the relay's URL");
            reference.clone()
        });
        let server = Mutex::new(Some(server));
        Ok(Self { server, listen, discovery_port, reference, local, allowed, well_known })
    }

    /// Admits the members of these fleets in addition to the allow-list, and lets workloads apply
    /// to any fleet that `agent` carries.
    pub fn admit_fleets(&self, fleets: &[FleetId], agent: &AgentHandle) {
        self.server().iter().for_each(|server| server.set_agent(agent));
        if let Some(server) = self.server().as_ref().filter(|_| !fleets.is_empty()) {
            server.admit_fleets(FleetAccess::start(fleets, agent));
        }
    }

    /// Returns the value that clients pass to `--relay`.
    pub fn reference(&self) -> &RelayRef {
        &self.reference
    }

    /// Returns both URLs of the relay, for this node's transport.
    pub fn own(&self) -> OwnRelay {
        OwnRelay { public: self.reference.clone(), local: self.local.clone() }
    }

    /// Describes the relay for `homing info`.
    pub fn facts(&self) -> ServedRelay {
        ServedRelay {
            relay: self.reference.clone(),
            listen: self.listen,
            quic_listen: self.discovery_port.map(|port| SocketAddr::new(self.listen.ip(), port)),
            clients: self.counts().clients as u64,
            allowed: self.allowed.clone(),
        }
    }

    /// Returns the server's counters, or zeros if it has stopped.
    pub fn counts(&self) -> RelayCounts {
        self.server().as_ref().map_or_default(RelayServer::counts)
    }

    /// Reports how busy the server is; the report is empty if it has stopped.
    pub fn load(&self) -> LoadReport {
        self.server().as_ref().map_or_default(|server| server.load.report())
    }

    /// Sets or clears the conditions that concern a relay's operator.
    pub fn update_health(&self, health: &Health) {
        let load = self.load();
        let refused = || format!("{} refused since the start", load.refused);
        health.set("relay_overloaded", load.is_refusing, refused);

        // Clients of an http:// relay do not ask for their address.
        let is_missed = self.discovery_port.is_none() && self.reference.url.starts_with("https:");
        health.set("relay_discovery_off", is_missed, String::new);

        // A denied agent keeps trying, so the condition lasts until it has missed two attempts.
        let is_recent = |at| clock::since_boot().since(at) < 3 * PROBE_DENIED;
        let denied = self.server().as_ref().and_then(|it| *it.acceptor.other_url_signed.lock());
        let own_url = || format!("its URL is {}", self.reference.url);
        health.set("relay_other_url", denied.is_some_and(is_recent), own_url);

        let denied = self.server().as_ref().and_then(|it| *it.acceptor.other_version.lock());
        let advice = denied.filter(|(at, _)| is_recent(*at)).map(|(_, who)| who.advice("an agent"));
        health.set_all("relay_other_version", advice.into_iter());
    }

    /// Updates the document served at `/.well-known/homing`.
    pub fn publish(&self, record: &Record, direct: &[SocketAddr]) {
        let document = WellKnown { record: record.bytes().to_vec(), direct: direct.to_vec() };
        let bytes = homing_types::cbor::encode(&document);
        self.well_known.send_if_modified(|old| {
            let changed = *old != bytes;
            *old = bytes;
            changed
        });
    }

    /// Disconnects the clients and frees the ports.
    pub async fn stop(&self) {
        let server = self.server().take();
        if let Some(server) = server {
            server.stop().await;
        }
    }

    fn server(&self) -> parking_lot::MutexGuard<'_, Option<RelayServer>> {
        self.server.lock()
    }
}

/// Checks the certificate, and the pin in the public URL, without changing anything.
pub fn check(settings: &RelaySettings, home: &Home) -> Result<(), RelayError> {
    let pin = settings.public_url.as_ref().and_then(|url| url.pin);
    certificate::check(&tls(settings, home), pin)
}

/// Returns the relay's certificate. With plain HTTP, only address discovery presents it.
fn tls(settings: &RelaySettings, home: &Home) -> RelayTls {
    match (&settings.cert, &settings.key) {
        (Some(certificate), Some(key)) => {
            RelayTls::Given { certificate: certificate.clone(), key: key.clone() }
        }
        // Clients would expect the certificate of the proxy.
        _ if settings.plain_http => RelayTls::None,
        _ => RelayTls::SelfMade { dir: home.dir().to_owned() },
    }
}

fn access(settings: &RelaySettings, allowed: &[NodeId]) -> RelayAccess {
    match settings.access {
        Access::Open => RelayAccess::Open,
        Access::Allow => RelayAccess::AllowList(allowed.iter().copied().collect::<BTreeSet<_>>()),
    }
}
