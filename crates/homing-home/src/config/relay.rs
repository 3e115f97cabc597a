//! The `[relay]` settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use homing_types::fleet::FleetId;
use homing_types::{NodeId, RelayRef};

use super::error::ConfigError;
use super::layers::{Layers, one_of, parsed};

const RATE_LIMIT: &str = "relay.rate_limit_bytes_per_second";
const PUBLIC_URL: &str = "relay.public_url";
const PLAIN_HTTP: &str = "relay.plain_http";

/// The relay role: any node can carry others' encrypted packets.
#[derive(Clone, Debug)]
pub struct RelaySettings {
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
    /// The URL that clients use, as the operator wrote it.
    pub public_url: Option<RelayRef>,
    /// Whether the TCP listener goes without TLS.
    pub plain_http: bool,
    /// The fleets whose members may use the relay.
    pub fleets: Vec<FleetId>,
}

/// A relay's access policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayAccess {
    /// Any agent may use the relay.
    Open,
    /// Only the node IDs in `relay.allow` may use the relay.
    Allow,
}

impl Layers {
    pub(super) fn relay(&self) -> Result<RelaySettings, ConfigError> {
        let choices = [("open", RelayAccess::Open), ("allow", RelayAccess::Allow)];
        let access = self.one("relay.access", one_of(&choices))?;
        let fleets = self.list("relay.fleets", fleet)?;
        let relay = RelaySettings {
            enabled: self.bool("relay.enabled"),
            listen: self.one("relay.listen", parsed)?,
            quic_port: self.number("relay.quic_port", 0, u16::MAX.into())? as u16,
            cert: self.optional("relay.cert")?,
            key: self.optional("relay.key")?,
            hostname: self.maybe("relay.hostname", host)?,
            access: if fleets.is_empty() { access } else { RelayAccess::Allow },
            allow: self.list("relay.allow", parsed)?,
            rate_limit_bytes_per_second: self.number(RATE_LIMIT, 0, u32::MAX.into())? as u32,
            public_url: self.optional(PUBLIC_URL)?,
            plain_http: self.bool(PLAIN_HTTP),
            fleets,
        };
        match (&relay.cert, &relay.key) {
            (Some(_), None) => Err(self.refuse("relay.cert", "it needs relay.key too")),
            (None, Some(_)) => Err(self.refuse("relay.key", "it needs relay.cert too")),
            _ => self.check_relay_front(&relay).map(|()| relay),
        }
    }

    /// Refuses settings that contradict each other.
    fn check_relay_front(&self, relay: &RelaySettings) -> Result<(), ConfigError> {
        let RelaySettings { ref public_url, plain_http, .. } = *relay;
        let has_cert = relay.cert.is_some();
        let is_https = public_url.as_ref().is_some_and(|url| url.url.starts_with("https:"));
        if plain_http && has_cert && !is_https {
            let why = "nothing would use relay.cert; remove it, or give the proxy's https:// URL \
                       with --public-url (relay.public_url)";
            return Err(self.refuse(PLAIN_HTTP, why));
        }
        let Some(url) = public_url else { return Ok(()) };
        let why = if !is_https && !plain_http {
            "the relay serves HTTPS; use an https:// URL, or add --plain-http (relay.plain_http)"
        } else if !is_https && url.pin.is_some() {
            "an http:// URL has no certificate to pin; use an https:// URL"
        } else if plain_http && !has_cert && url.quic_port.is_some() {
            "address discovery needs the proxy's certificate; give it with --cert and --key, or \
             remove quic=…"
        } else if relay.hostname.as_ref().is_some_and(|host| !names_host(url, host)) {
            "relay.hostname names another host; remove --hostname (relay.hostname)"
        } else {
            return Ok(());
        };
        Err(self.refuse(PUBLIC_URL, why))
    }
}

fn fleet(text: &str) -> Result<FleetId, String> {
    text.parse().map_err(|_| "expected the full ID from `homing fleet show`".to_owned())
}

fn host(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || ".-:".contains(c);
    if let Some(c) = text.chars().find(|c| !plain(*c)) {
        return Err(format!("a host name or IP address cannot contain {c:?}"));
    }
    if text.parse::<std::net::IpAddr>().is_err() && url::Host::parse(text).is_err() {
        return Err("expected a host name or IP address, without a port".into());
    }
    Ok(text.to_owned())
}

fn names_host(url: &RelayRef, host: &str) -> bool {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = url.authority().strip_prefix(&host.to_ascii_lowercase());
    port.is_some_and(|port| port.is_empty() || port.starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    fn resolve(settings: &str) -> Result<(), String> {
        let mut layers = Layers::default();
        for setting in settings.split(' ') {
            let (key, value) = setting.split_once('=').unwrap();
            layers.flag(&format!("relay.{key}"), value).unwrap();
        }
        Settings::parse(&layers).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn contradictory_settings_are_refused_with_a_way_out() {
        let pinned = format!("plain_http=true public_url=http://r/#sha256={}", "0".repeat(64));
        for (settings, advice) in [
            ("public_url=http://r", "add --plain-http"),
            ("public_url=https://r/relay", "no path"),
            ("public_url=https://r.example hostname=r", "remove --hostname"),
            ("public_url=https://r/#quic=9 plain_http=true", "--cert and --key"),
            ("plain_http=true cert=/c key=/k", "with --public-url"),
            (pinned.as_str(), "no certificate to pin"),
        ] {
            let error = resolve(settings).unwrap_err();
            assert!(error.contains(advice), "{settings}: {error}");
        }
    }

    #[test]
    fn settings_that_agree_are_accepted() {
        for settings in [
            "plain_http=true",
            "public_url=https://[::1]:443 hostname=::1",
            "public_url=https://r hostname=R plain_http=true",
            "public_url=https://r/#quic=9 plain_http=true cert=/c key=/k",
        ] {
            assert_eq!(resolve(settings), Ok(()), "{settings}");
        }
    }
}
