//! The `[gateway]` settings, explained in `docs/reference/gateway.md`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::error::ConfigError;
use super::layers::Layers;

/// The `[gateway]` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Whether to run the gateway, which admits only the daemon's own user. Default `true`.
    pub enabled: bool,
    /// The loopback TCP address. Default `127.0.0.1:7420`, or a port of its own if that is taken.
    pub listen: Option<SocketAddr>,
    /// Whether the proxies refuse hosts that are not agents. Default `false`.
    pub mesh_only: bool,
}

impl GatewayConfig {
    /// The default address.
    pub const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7_420);
}

impl Layers {
    pub(super) fn gateway(&self) -> Result<GatewayConfig, ConfigError> {
        let mesh_only = self.bool("gateway.mesh_only");
        // A sandbox's settings name the port, so its gateway cannot take another.
        let fixed = mesh_only.then_some(GatewayConfig::LISTEN);
        Ok(GatewayConfig {
            enabled: self.bool("gateway.enabled"),
            listen: self.maybe("gateway.listen", on_loopback)?.or(fixed),
            mesh_only,
        })
    }
}

/// Requires a loopback address, because clients act as this agent.
pub(super) fn on_loopback(text: &str) -> Result<SocketAddr, String> {
    let expected = "expected a loopback address such as 127.0.0.1:7420";
    match text.parse::<SocketAddr>() {
        Ok(addr) if addr.ip().is_loopback() => Ok(addr),
        _ => Err(expected.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn the_gateway_listens_only_on_loopback() {
        let listen = |text: &str| {
            let mut layers = Layers::default();
            layers.flag("gateway.listen", text).unwrap();
            Settings::parse(&layers).map(|config| config.gateway.listen).ok().flatten()
        };
        for good in ["127.0.0.1:0", "127.8.0.1:80", "[::1]:7420"] {
            assert_eq!(listen(good), Some(good.parse().unwrap()));
        }
        for bad in ["0.0.0.0:7420", "[::]:7420", "192.0.2.1:80", "localhost:7420", "7420"] {
            assert_eq!(listen(bad), None, "{bad}");
        }
    }
}
