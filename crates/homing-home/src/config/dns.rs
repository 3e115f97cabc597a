//! The `[dns]` settings, explained in `docs/guides/tun.md`.

use std::net::SocketAddr;

use super::error::ConfigError;
use super::layers::{Layers, one_of, parsed};

const SCOPES: &[(&str, DnsScope)] = &[("trusted", DnsScope::Trusted), ("all", DnsScope::All)];

/// The DNS server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// The UDP and TCP address; disabled by default. Prefer loopback, because any client can find
    /// out which peers this agent trusts.
    pub listen: Option<SocketAddr>,
    /// The names to resolve. Default [`DnsScope::Trusted`], so that a web page cannot trigger
    /// lookups in the mesh.
    pub scope: DnsScope,
}

/// The set of names that the DNS server resolves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsScope {
    /// This agent and its trusted peers, resolved locally.
    Trusted,
    /// Any agent that a lookup can find.
    All,
}

impl Layers {
    pub(super) fn dns(&self) -> Result<DnsConfig, ConfigError> {
        Ok(DnsConfig {
            listen: self.maybe("dns.listen", parsed)?,
            scope: self.one("dns.scope", one_of(SCOPES))?,
        })
    }
}
