//! The small groups of settings.

use std::time::Duration;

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
    /// The lifetime of a new reference if `publish` specifies none. The default, exactly 7 days,
    /// marks a reference that lasts until it is withdrawn.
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

/// The `[trust]` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustConfig {
    /// The default lifetime of handshakes and approvals. Unless set, trust lasts until revoked, so
    /// that a fleet does not lose it unexpectedly.
    pub lifetime: Option<Duration>,
}
