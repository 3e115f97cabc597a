//! The validated value of every key.
//!
//! A new setting takes a row in [`KEYS`](super::keys::KEYS) and a field, here or in its group.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_api::drain::GRACE_MAX;
use homing_congestion::Congestion;
use homing_core::io::PeerHint;
use homing_os::spelling;
use homing_types::limits::RECORD_LIFETIME_MAX;
use homing_types::time::parse_duration;
use homing_types::{Name, RelayRef, Service};

use super::anchor::AnchorConfig;
use super::attest::AttestSettings;
use super::audit::AuditSettings;
use super::calls::CallsConfig;
use super::declared::OfferSettings;
use super::dht::DhtConfig;
use super::dns::DnsConfig;
use super::error::ConfigError;
use super::gateway::{GatewayConfig, on_loopback};
use super::groups::{
    ContentConfig, GossipConfig, LogConfig, MessagesConfig, ReferencesConfig, TrustConfig,
};
use super::layers::{Layers, duration, parsed, peer_hint};
use super::otlp::OtlpConfig;
use super::public::PublicServers;
use super::registry::RegistrySettings;
use super::relay::RelaySettings;
use super::tun::TunConfig;

/// Everything that can be configured.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name to claim. Default: none; peers then use the address.
    pub name: Option<Name>,
    /// The UDP address of the main endpoint. Default: any free port on IPv4 and IPv6, preferring
    /// the previous run's because routers remember mappings.
    pub listen: Option<SocketAddr>,
    /// Where other networks reach the main endpoint. Default: wherever peers have dialled it.
    pub public_address: Option<PublicAddress>,
    /// Relays in order of preference. There are no built-in relays.
    pub relays: Vec<RelayRef>,
    /// Peers to join through: tickets, `ADDRESS@HOST:PORT`, `NODE_ID@HOST:PORT` or `HOST:PORT`.
    /// Default: none.
    pub peers: Vec<PeerHint>,
    /// Whether the record includes direct addresses. Default `false`, so an agent with a relay
    /// hides its IP address from untrusted peers.
    pub publish_addresses: bool,
    /// Whether to ask for peers on the local network, and to answer them. Default `true`.
    pub multicast_dns: bool,
    /// Services to advertise in the record. This grants no access. Default: none.
    pub services: Vec<Service>,
    /// The congestion controller. Default [`Congestion::Auto`].
    pub congestion: Congestion,
    /// Whether to predict ports when hole punching fails. Both peers must enable it and trust each
    /// other. Default `true`.
    pub port_prediction: bool,
    /// The lifetime of this agent's record, which is renewed halfway through. The default is the
    /// maximum, 24 h, so that peers can find a laptop after it has slept.
    pub record_lifetime: Duration,
    /// The `[log]` settings.
    pub log: LogConfig,
    /// The relay role.
    pub relay: RelaySettings,
    /// The distributed hash table.
    pub dht: DhtConfig,
    /// Whether a member without a relay shares the DHT with outsiders. Default `false`.
    pub is_dht_open: bool,
    /// The audit log.
    pub audit: AuditSettings,
    /// The anchoring settings, or `None` if anchoring is disabled.
    pub anchor: Option<AnchorConfig>,
    /// The `[gossip]` settings.
    pub gossip: GossipConfig,
    /// Messages between agents.
    pub messages: MessagesConfig,
    /// The `[references]` settings.
    pub references: ReferencesConfig,
    /// The `[content]` settings.
    pub content: ContentConfig,
    /// The registry role.
    pub registry: RegistrySettings,
    /// The gateway.
    pub gateway: GatewayConfig,
    /// The DNS server.
    pub dns: DnsConfig,
    /// The network interface.
    pub tun: TunConfig,
    /// The `[trust]` settings.
    pub trust: TrustConfig,
    /// The key file, relative to the home directory. Default: `identity.json`.
    pub identity: Option<PathBuf>,
    /// Whether this agent joins fleets as an ephemeral member.
    pub ephemeral: bool,
    /// Whether busy streams may move to TCP lanes.
    pub tcp_lanes: bool,
    /// How long running requests may take to finish when the agent stops.
    pub drain_grace: Duration,
    /// How long a start waits for a signer to accept its OIDC token.
    pub join_wait: Duration,
    /// The address of the web console. Default: a free port on demand.
    pub console_listen: Option<SocketAddr>,
    /// The address of the metrics endpoint, if there is one.
    pub metrics_listen: Option<SocketAddr>,
    /// What the agent offers from its start.
    pub offers: OfferSettings,
    /// The `[attest]` settings.
    pub attest: AttestSettings,
    /// The call log.
    pub calls: CallsConfig,
    /// The receiver of spans, if there is one.
    pub otlp: Option<OtlpConfig>,
    /// The public servers, whether or not they are used.
    pub public: PublicServers,
}

/// The setting `public_address`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicAddress {
    /// An IP address or a DNS name.
    pub host: String,
    /// The UDP port.
    pub port: u16,
}

impl PublicAddress {
    /// Reads `HOST:PORT`.
    ///
    /// # Errors
    /// Says what was expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (host, port) = match peer_hint(text) {
            Ok(PeerHint::Named { peer: None, host, port }) => (host, port),
            Ok(PeerHint::At { peer: None, direct }) if !direct[0].ip().is_unspecified() => {
                (direct[0].ip().to_string(), direct[0].port())
            }
            _ => (String::new(), 0),
        };
        let expected = "expected HOST:PORT, such as 203.0.113.7:41641 or fleet.example.net:41641";
        if port == 0 { Err(expected.to_owned()) } else { Ok(Self { host, port }) }
    }

    /// Returns `HOST:PORT` if the host is a DNS name.
    #[must_use]
    pub fn name(&self) -> Option<String> {
        let is_name = self.host.parse::<std::net::IpAddr>().is_err();
        is_name.then(|| format!("{}:{}", self.host, self.port))
    }
}

impl Settings {
    /// Returns the lifetime to sign into this agent's record. The DHT's replicas hand a record to
    /// each other, and each copy starts a new clock, so only the signed one can end it everywhere.
    #[must_use]
    pub fn signed_lifetime(&self) -> Duration {
        if self.dht.enabled {
            self.record_lifetime.min(self.dht.expiry)
        } else {
            self.record_lifetime
        }
    }

    /// Validates all values.
    ///
    /// # Errors
    /// [`ConfigError::Value`] for the first invalid value.
    pub fn parse(layers: &Layers) -> Result<Self, ConfigError> {
        let audit = layers.audit()?;
        let public = PublicServers::parse(layers)?;
        Ok(Self {
            name: layers.maybe("name", spelling::name)?,
            listen: layers.optional("listen")?,
            public_address: layers.maybe("public_address", PublicAddress::parse)?,
            relays: layers.relays(&public, &audit)?,
            peers: layers.list("peers", peer_hint)?,
            publish_addresses: layers.bool("publish_addresses"),
            multicast_dns: layers.bool("multicast_dns"),
            services: layers.list("services", parsed)?,
            congestion: layers.one("transport.congestion", parsed)?,
            port_prediction: layers.bool("transport.port_prediction"),
            record_lifetime: layers.one("record_lifetime", record_lifetime)?,
            log: LogConfig { level: layers.one("log.level", log_level)? },
            relay: layers.relay()?,
            dht: layers.dht()?,
            is_dht_open: layers.bool("dht.open"),
            registry: layers.registry()?,
            gateway: layers.gateway()?,
            dns: layers.dns()?,
            tun: layers.tun()?,
            anchor: layers.anchor()?,
            gossip: GossipConfig { enabled: layers.bool("gossip.enabled") },
            messages: MessagesConfig {
                file_bytes_max: layers.number("messages.file_bytes_max", 0, 1 << 50)?,
                unasked_bytes_max: layers.number("messages.unasked_bytes_max", 0, 1 << 50)?,
            },
            references: ReferencesConfig {
                lifetime: layers.one("references.lifetime", reference_lifetime)?,
                keep: layers.list("references.keep", |text: &str| Ok(text.to_owned()))?,
                keep_for_trusted: layers.bool("references.keep_for_trusted"),
            },
            content: ContentConfig {
                serve: layers.bool("content.serve"),
                max_bytes: layers.number("content.max_bytes", 0, 1 << 50)?,
            },
            trust: TrustConfig { lifetime: layers.maybe("trust.lifetime", duration)? },
            identity: layers.identity(),
            ephemeral: layers.bool("ephemeral"),
            tcp_lanes: layers.bool("transport.tcp"),
            drain_grace: layers.one("drain.grace", grace)?,
            join_wait: layers.one("join.wait", wait)?,
            console_listen: layers.maybe("console.listen", on_loopback)?,
            metrics_listen: layers.optional("metrics.listen")?,
            offers: OfferSettings::parse(layers)?,
            attest: AttestSettings::parse(layers),
            calls: layers.calls()?,
            otlp: layers.otlp()?,
            audit,
            public,
        })
    }

    /// Reads the file at `path` in isolation.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn of_file(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&Layers::read(path, std::iter::empty())?)
    }
}

fn wait(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| error.to_string())
}

fn grace(text: &str) -> Result<Duration, String> {
    let grace = wait(text)?;
    (grace <= GRACE_MAX).then_some(grace).ok_or_else(|| "expected 0s to 10m".to_owned())
}

fn log_level(text: &str) -> Result<String, String> {
    let expected =
        "expected error, warn, info, debug, trace, or directives such as info,iroh=debug";
    homing_os::logs::filter(text).map(|_| text.to_owned()).map_err(|_| expected.to_owned())
}

fn record_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = duration(text)?;
    match lifetime {
        l if l < Duration::from_secs(60) => Err("the lifetime must be at least 1m".into()),
        l if l > RECORD_LIFETIME_MAX => Err("the lifetime must be at most 24h".into()),
        l => Ok(l),
    }
}

fn reference_lifetime(text: &str) -> Result<Duration, String> {
    use homing_core::references::limits::{LIFETIME_MAX, LIFETIME_MIN};
    let lifetime = duration(text)?;
    let allowed = (LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime);
    allowed.then_some(lifetime).ok_or_else(|| "expected 30s to 366d".to_owned())
}
