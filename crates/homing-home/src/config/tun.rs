//! The `[tun]` settings, explained in `docs/guides/tun.md`.

use super::error::ConfigError;
use super::layers::Layers;

/// Linux's `IFNAMSIZ` minus the terminating NUL.
const NAME_BYTES_MAX: usize = 15;

/// The network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunConfig {
    /// Whether to create the interface. Default `false`, because it needs `CAP_NET_ADMIN` and opens
    /// every local port to peers with `tun` access.
    pub enabled: bool,
    /// The interface name. Default `homing0`.
    pub name: String,
    /// The MTU, 1280 to 1500. The default is the IPv6 minimum of 1280 (RFC 8200 §5), so that a
    /// packet fits in one datagram on typical paths.
    pub mtu: u16,
}

impl Layers {
    pub(super) fn tun(&self) -> Result<TunConfig, ConfigError> {
        Ok(TunConfig {
            enabled: self.bool("tun.enabled"),
            name: self.one("tun.name", device)?,
            mtu: self.number("tun.mtu", 1_280, 1_500)? as u16,
        })
    }
}

fn device(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match text.len() {
        1..=NAME_BYTES_MAX if text.chars().all(plain) && !text.starts_with('.') => {
            Ok(text.to_owned())
        }
        _ => Err(format!("expected 1 to {NAME_BYTES_MAX} letters, digits, hyphens or underscores")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn invalid_names_and_mtus_are_refused() {
        let resolved = |key: &str, value: &str| {
            let mut layers = Layers::default();
            layers.flag(key, value).unwrap();
            Settings::parse(&layers).map(|config| config.tun)
        };
        assert_eq!(resolved("tun.name", "homing-b0").unwrap().name, "homing-b0");
        assert_eq!(resolved("tun.mtu", "1400").unwrap().mtu, 1_400);
        for bad in ["sixteen-letters1", "a/b", "..", "a b", "a%d"] {
            assert!(resolved("tun.name", bad).is_err(), "{bad}");
        }
        for bad in ["1279", "1501"] {
            assert!(resolved("tun.mtu", bad).is_err(), "{bad}");
        }
    }
}
