//! The released views of [`Settings`]. They cannot grow, so they lack the later keys.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_base::{Name, NodeId, RelayRef, Service};
use homing_congestion::Congestion;
use homing_core::io::PeerHint;
use url::Url;

use super::anchor::AnchorConfig;
use super::attest::AttestSettings;
use super::audit::AuditSettings;
use super::dht::DhtConfig;
use super::dns::DnsConfig;
use super::error::ConfigError;
use super::gateway::GatewayConfig;
use super::groups::{
    ContentConfig, GossipConfig, LogConfig, MessagesConfig, ReferencesConfig, TrustConfig,
};
use super::layers::Layers;
use super::registry::{AddressRange, CardNetwork, RegistryDatabase, RegistrySettings};
use super::relay::{RelayAccess, RelaySettings};
use super::settings::Settings;
use super::tun::TunConfig;
use super::value::Setting;

/// The basic settings. [`Layers::settings`] lists every key.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The setting `name`.
    pub name: Option<Name>,
    /// The setting `listen`.
    pub listen: Option<SocketAddr>,
    /// The setting `relays`.
    pub relays: Vec<RelayRef>,
    /// The setting `peers`.
    pub peers: Vec<PeerHint>,
    /// The setting `publish_addresses`.
    pub publish_addresses: bool,
    /// The setting `services`.
    pub services: Vec<Service>,
    /// The setting `transport.congestion`.
    pub congestion: Congestion,
    /// The setting `transport.port_prediction`.
    pub port_prediction: bool,
    /// The setting `record_lifetime`.
    pub record_lifetime: Duration,
    /// The `[log]` settings.
    pub log: LogConfig,
    /// The `[relay]` settings.
    pub relay: RelayConfig,
    /// The `[dht]` settings.
    pub dht: DhtConfig,
    /// The `[audit]` settings.
    pub audit: AuditConfig,
    /// The `[audit.anchor]` settings.
    pub anchor: Option<AnchorConfig>,
    /// The `[gossip]` settings.
    pub gossip: GossipConfig,
    /// The `[messages]` settings.
    pub messages: MessagesConfig,
    /// The `[references]` settings.
    pub references: ReferencesConfig,
    /// The `[content]` settings.
    pub content: ContentConfig,
    /// The `[registry]` settings.
    pub registry: RegistryConfig,
    /// The `[gateway]` settings.
    pub gateway: GatewayConfig,
    /// The `[dns]` settings.
    pub dns: DnsConfig,
    /// The `[tun]` settings.
    pub tun: TunConfig,
    /// The `[trust]` settings.
    pub trust: TrustConfig,
}

impl From<Settings> for Config {
    fn from(all: Settings) -> Self {
        Self {
            name: all.name,
            listen: all.listen,
            relays: all.relays,
            peers: all.peers,
            publish_addresses: all.publish_addresses,
            services: all.services,
            congestion: all.congestion,
            port_prediction: all.port_prediction,
            record_lifetime: all.record_lifetime,
            log: all.log,
            relay: all.relay.into(),
            dht: all.dht,
            audit: all.audit.into(),
            anchor: all.anchor,
            gossip: all.gossip,
            messages: all.messages,
            references: all.references,
            content: all.content,
            registry: all.registry.into(),
            gateway: all.gateway,
            dns: all.dns,
            tun: all.tun,
            trust: all.trust,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Layers::default().resolve().expect("the defaults are valid")
    }
}

/// The audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The setting `audit.enabled`.
    pub enabled: bool,
    /// The setting `audit.bytes_max`.
    pub bytes_max: u64,
}

impl From<AuditSettings> for AuditConfig {
    fn from(all: AuditSettings) -> Self {
        Self { enabled: all.enabled, bytes_max: all.bytes_max }
    }
}

/// The relay role: any node can carry others' encrypted packets.
#[derive(Clone, Debug, PartialEq)]
pub struct RelayConfig {
    /// The setting `relay.enabled`.
    pub enabled: bool,
    /// The setting `relay.listen`.
    pub listen: SocketAddr,
    /// The setting `relay.quic_port`.
    pub quic_port: u16,
    /// The setting `relay.cert`.
    pub cert: Option<PathBuf>,
    /// The setting `relay.key`.
    pub key: Option<PathBuf>,
    /// The setting `relay.hostname`.
    pub hostname: Option<String>,
    /// The setting `relay.access`.
    pub access: RelayAccess,
    /// The setting `relay.allow`.
    pub allow: Vec<NodeId>,
    /// The setting `relay.rate_limit_bytes_per_second`.
    pub rate_limit_bytes_per_second: u32,
}

impl From<RelaySettings> for RelayConfig {
    fn from(all: RelaySettings) -> Self {
        Self {
            enabled: all.enabled,
            listen: all.listen,
            quic_port: all.quic_port,
            cert: all.cert,
            key: all.key,
            hostname: all.hostname,
            access: all.access,
            allow: all.allow,
            rate_limit_bytes_per_second: all.rate_limit_bytes_per_second,
        }
    }
}

/// Settings of the registry role.
#[derive(Clone, Debug, PartialEq)]
pub struct RegistryConfig {
    /// The setting `registry.enabled`.
    pub enabled: bool,
    /// The setting `registry.listen`.
    pub listen: SocketAddr,
    /// The setting `registry.database`.
    pub database: RegistryDatabase,
    /// The setting `registry.public_url`.
    pub public_url: Option<Url>,
    /// The setting `registry.title`.
    pub title: String,
    /// The setting `registry.peers`.
    pub peers: Vec<Url>,
    /// The setting `registry.cors_origins`.
    pub cors_origins: Vec<String>,
    /// The setting `registry.trusted_proxies`.
    pub trusted_proxies: Vec<AddressRange>,
    /// The setting `registry.allowed_hosts`.
    pub allowed_hosts: Vec<String>,
    /// The setting `registry.rate_per_second`.
    pub rate_per_second: u32,
    /// The setting `registry.card_networks`.
    pub card_networks: Vec<CardNetwork>,
}

impl From<RegistrySettings> for RegistryConfig {
    fn from(all: RegistrySettings) -> Self {
        Self {
            enabled: all.enabled,
            listen: all.listen,
            database: all.database,
            public_url: all.public_url,
            title: all.title,
            peers: all.peers,
            cors_origins: all.cors_origins,
            trusted_proxies: all.trusted_proxies,
            allowed_hosts: all.allowed_hosts,
            rate_per_second: all.rate_per_second,
            card_networks: all.card_networks,
        }
    }
}

impl Layers {
    /// Validates all values and builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError::Value`] for the first invalid value.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        Settings::parse(self).map(Config::from)
    }
}

/// Checks the file at `path` in isolation.
///
/// # Errors
/// See [`ConfigError`].
pub fn validate(path: &Path) -> Result<Config, ConfigError> {
    Settings::of_file(path).map(Config::from)
}

impl AttestSettings {
    /// Reads the list that the released `measure` takes.
    #[must_use]
    pub fn from_list(list: &[Setting]) -> Self {
        let entry = |Setting { key, value, origin }| Some((key, (value?, origin)));
        Self::parse(&Layers { values: list.iter().cloned().filter_map(entry).collect() })
    }
}
