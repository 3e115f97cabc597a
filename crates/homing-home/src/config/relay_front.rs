//! Settings about what stands between a relay and its clients: a proxy or a mapped port.

use homing_base::RelayRef;

use super::error::ConfigError;
use super::layers::{Layers, parsed};
use super::model::RelayConfig;

const PUBLIC_URL: &str = "relay.public_url";
const PLAIN_HTTP: &str = "relay.plain_http";

/// How clients reach a relay.
#[derive(Clone, Debug)]
pub struct RelayFront {
    /// The URL that clients use, as the operator wrote it.
    pub public_url: Option<RelayRef>,
    /// Whether the TCP listener goes without TLS.
    pub plain_http: bool,
}

impl Layers {
    /// Returns how clients reach this node's relay.
    #[doc(hidden)]
    pub fn relay_front(&self) -> Result<RelayFront, ConfigError> {
        let public_url = self.maybe(PUBLIC_URL, parsed)?;
        Ok(RelayFront { public_url, plain_http: self.bool(PLAIN_HTTP) })
    }

    /// Refuses settings that contradict each other.
    pub(super) fn check_relay_front(&self, relay: &RelayConfig) -> Result<(), ConfigError> {
        let RelayFront { public_url, plain_http } = self.relay_front()?;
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
            "an http:// URL has no certificate to pin; remove sha256=…"
        } else if plain_http && !has_cert && url.quic_port.is_some() {
            "address discovery needs the proxy's certificate; give it with --cert and --key, or \
             remove quic=…"
        } else if relay.hostname.as_ref().is_some_and(|host| !names_host(&url, host)) {
            "relay.hostname names another host; remove --hostname (relay.hostname)"
        } else {
            return Ok(());
        };
        Err(self.refuse(PUBLIC_URL, why))
    }
}

fn names_host(url: &RelayRef, host: &str) -> bool {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = url.authority().strip_prefix(&host.to_ascii_lowercase());
    port.is_some_and(|port| port.is_empty() || port.starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(settings: &str) -> Result<(), String> {
        let mut layers = Layers::default();
        for setting in settings.split(' ') {
            let (key, value) = setting.split_once('=').unwrap();
            layers.flag(&format!("relay.{key}"), value).unwrap();
        }
        layers.resolve().map(drop).map_err(|error| error.to_string())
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
            (pinned.as_str(), "remove sha256"),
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
