//! The validated configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use homing_base::{Name, NodeId, RelayRef, Service};
use homing_congestion::Congestion;
use homing_core::io::PeerHint;

use super::anchor::AnchorConfig;
use super::dht::DhtConfig;
use super::dns::DnsConfig;
use super::gateway::GatewayConfig;
use super::layers::Layers;
use super::registry::RegistryConfig;
use super::tun::TunConfig;

/// Everything that can be configured.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The name to claim. Default: none; peers then use the address.
    pub name: Option<Name>,
    /// The UDP address of the main endpoint. Default: any free port on IPv4 and IPv6, preferring
    /// the previous run's because routers remember mappings.
    pub listen: Option<SocketAddr>,
    /// Relays in order of preference. There are no built-in relays.
    pub relays: Vec<RelayRef>,
    /// Peers to join through: tickets, `ADDRESS@HOST:PORT`, `NODE_ID@HOST:PORT` or `HOST:PORT`.
    /// Default: none.
    pub peers: Vec<PeerHint>,
    /// Whether the record includes direct addresses. Default `false`, so an agent with a relay
    /// hides its IP address from untrusted peers.
    pub publish_addresses: bool,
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
    pub relay: RelayConfig,
    /// The distributed hash table.
    pub dht: DhtConfig,
    /// The audit log.
    pub audit: AuditConfig,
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
    pub registry: RegistryConfig,
    /// The gateway.
    pub gateway: GatewayConfig,
    /// The DNS server.
    pub dns: DnsConfig,
    /// The network interface.
    pub tun: TunConfig,
    /// The `[trust]` settings.
    pub trust: TrustConfig,
}

/// The audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// Whether to keep the log. Default `true`, because unlogged events cannot be proved later and
    /// an idle log costs only two sleeping threads.
    pub enabled: bool,
    /// The size limit in bytes. Default 1 GiB, or about three million entries.
    pub bytes_max: u64,
}

/// Settings for exchanging records with trusted peers and public neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipConfig {
    /// Whether this node gossips. Default `true`, so that names resolve immediately and records
    /// stay available while their publisher is offline. The record lists relays, not addresses.
    pub enabled: bool,
}

/// Messages between agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessagesConfig {
    /// The size limit for a received file, in bytes; 0 allows only empty files. Default 1 GiB, so
    /// that a peer cannot fill the disk by mistake.
    pub file_bytes_max: u64,
    /// The size limit for automatic downloads (at most 16 files per sender), in bytes. Larger files
    /// wait until messages are read. Default 16 MiB.
    pub unasked_bytes_max: u64,
}

/// Mutable references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferencesConfig {
    /// The lifetime used when `publish` specifies none. Default 7 days, because only the owner can
    /// renew a reference and it may be offline for a weekend.
    pub lifetime: Duration,
    /// Other agents' references to keep alive. Default: none.
    pub keep: Vec<String>,
    /// Whether trusted peers may have up to 64 references each kept alive here. Default `true`.
    pub keep_for_trusted: bool,
}

/// Content-addressed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentConfig {
    /// Whether to serve stored content to peers with access. Default `true`, which takes load off
    /// the publisher.
    pub serve: bool,
    /// The storage limit for published and fetched content, in bytes. Default 10 GiB.
    pub max_bytes: u64,
}

/// The `[log]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `error`, `warn`, `info`, `debug`, `trace`, or directives such as `info,homing_core=debug`.
    /// Default `info`: changes that a user would notice.
    pub level: String,
}

/// The relay role: any node can carry others' encrypted packets.
#[derive(Clone, Debug, PartialEq)]
pub struct RelayConfig {
    /// Whether this daemon is a relay. Default `false`.
    pub enabled: bool,
    /// TCP address for HTTPS. Default `[::]:3340`: above 1024, so that no root is needed.
    pub listen: SocketAddr,
    /// The UDP port for QUIC address discovery. Default 7842, as in iroh.
    pub quic_port: u16,
    /// The PEM certificate chain. Default: a self-signed certificate, pinned in the relay's URL.
    pub cert: Option<PathBuf>,
    /// PEM private key of `cert`.
    pub key: Option<PathBuf>,
    /// The relay's public host name or IP address. Default: the first public address found.
    pub hostname: Option<String>,
    /// Access policy. Defaults to `open`: the relay forwards ciphertext and limits each client.
    pub access: RelayAccess,
    /// Node IDs that may use the relay when `access = "allow"`. Default: none.
    pub allow: Vec<NodeId>,
    /// The bandwidth limit per client, in bytes per second. Default 0 (no limit).
    pub rate_limit_bytes_per_second: u32,
}

/// A relay's access policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayAccess {
    /// Any agent may use the relay.
    Open,
    /// Only the node IDs in `relay.allow` may use the relay.
    Allow,
}

/// The `[trust]` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustConfig {
    /// The default lifetime of handshakes and approvals. Unless set, trust lasts until revoked, so
    /// that a fleet does not lose it unexpectedly.
    pub lifetime: Option<Duration>,
}

impl Default for Config {
    fn default() -> Self {
        Layers::default().resolve().expect("the defaults are valid")
    }
}
