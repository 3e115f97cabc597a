//! Relay URLs of the form `https://HOST:PORT/#sha256=<64 hex>&quic=<port>`.
//!
//! The fragment pins the SHA-256 of a self-signed certificate (DER) and gives the UDP port for QUIC
//! address discovery. A relay with a certificate from a public CA needs no pin.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};

use crate::key::parse_hex_32;
use crate::limits::RELAY_URL_BYTES_MAX;

/// Default UDP port for QUIC address discovery, the same as iroh's.
pub const QUIC_PORT_DEFAULT: u16 = 7842;

/// A relay's URL, certificate pin and discovery port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct RelayRef {
    /// `https://host[:port]/` (or `http://` for a relay without TLS), without fragment.
    #[n(1)]
    pub url: String,
    /// SHA-256 of the DER certificate, or `None` to verify against public CAs.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub pin: Option<[u8; 32]>,
    /// UDP port for QUIC address discovery; `None` means [`QUIC_PORT_DEFAULT`].
    #[n(3)]
    pub quic_port: Option<u16>,
}

impl RelayRef {
    /// Returns the host and port, such as `198.51.100.7:3340`, to which the pin applies.
    #[must_use]
    pub fn authority(&self) -> &str {
        let rest = self.url.split_once("://").map_or(self.url.as_str(), |(_, rest)| rest);
        rest.split('/').next().unwrap_or(rest)
    }

    /// Returns whether the relay is on this machine's loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.authority().starts_with("127.0.0.1:")
    }

    /// Returns whether both name the same host and port, even if the pin or another part differs.
    #[must_use]
    pub fn is_same_relay(&self, other: &Self) -> bool {
        self.url == other.url || self.authority() == other.authority()
    }

    /// Returns whether one of `relays` names the same host and port.
    #[must_use]
    pub fn is_among(&self, relays: &[Self]) -> bool {
        relays.iter().any(|other| self.is_same_relay(other))
    }

    /// Returns whether a URL received from a peer would be accepted by [`FromStr`].
    #[must_use]
    pub fn is_well_formed(&self) -> bool {
        self.to_string().parse().is_ok_and(|parsed: RelayRef| parsed == *self)
    }
}

impl fmt::Display for RelayRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)?;
        let pin = self.pin.map(|p| format!("sha256={}", HEXLOWER.encode(&p)));
        let quic = self.quic_port.map(|p| format!("quic={p}"));
        let parts: Vec<_> = [pin, quic].into_iter().flatten().collect();
        if parts.is_empty() { Ok(()) } else { write!(f, "#{}", parts.join("&")) }
    }
}

impl FromStr for RelayRef {
    type Err = RelayParseError;

    fn from_str(text: &str) -> Result<Self, RelayParseError> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut relay = RelayRef { url: checked_url(url)?, pin: None, quic_port: None };
        for part in fragment.split('&').filter(|p| !p.is_empty()) {
            match part.split_once('=') {
                Some(("sha256", hex)) if relay.pin.is_none() => {
                    relay.pin = Some(parse_hex_32(hex).ok_or(RelayParseError::Pin)?);
                }
                Some(("quic", port)) if relay.quic_port.is_none() => {
                    relay.quic_port = Some(parse_port(port).ok_or(RelayParseError::QuicPort)?);
                }
                _ => {
                    let part = part.chars().take(128).collect();
                    return Err(RelayParseError::Fragment { part });
                }
            }
        }
        Ok(relay)
    }
}

impl serde::Serialize for RelayRef {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for RelayRef {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Validates a URL, lowercases it and adds the trailing slash.
fn checked_url(url: &str) -> Result<String, RelayParseError> {
    let slash = if url.ends_with('/') { "" } else { "/" };
    let url = format!("{}{slash}", url.to_ascii_lowercase());
    if url.len() > RELAY_URL_BYTES_MAX {
        return Err(RelayParseError::Long { len: url.len(), max: RELAY_URL_BYTES_MAX });
    }
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let authority = rest.ok_or(RelayParseError::Scheme)?.strip_suffix('/').unwrap_or_default();
    if is_authority(authority) { Ok(url) } else { Err(RelayParseError::Authority) }
}

/// Accepts `HOST` or `[IPV6]`, with an optional port.
fn is_authority(text: &str) -> bool {
    let (host_is_good, port) = match text.strip_prefix('[').and_then(|t| t.split_once(']')) {
        Some((ip, rest)) => (ip.parse::<Ipv6Addr>().is_ok(), rest),
        None => {
            let (host, port) = text.split_at(text.find(':').unwrap_or(text.len()));
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
            let label = |l: &str| !l.is_empty() && l.chars().all(plain);
            (host.split('.').all(label), port)
        }
    };
    let port_is_good = match port.strip_prefix(':') {
        None => port.is_empty(),
        Some(digits) => parse_port(digits).is_some(),
    };
    host_is_good && port_is_good
}

/// Parses an unsigned, non-zero decimal port.
fn parse_port(digits: &str) -> Option<u16> {
    let plain = digits.chars().all(|c| c.is_ascii_digit()) && !digits.starts_with('0');
    digits.parse().ok().filter(|_| plain)
}

/// An error parsing a [`RelayRef`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayParseError {
    /// The input exceeds the size limit.
    #[error("a relay URL must be at most {max} characters long, got {len}")]
    Long {
        /// The length of the input.
        len: usize,
        /// The maximum length.
        max: usize,
    },
    /// The scheme is neither http nor https.
    #[error("a relay URL must start with https:// (or http:// on a trusted network)")]
    Scheme,
    /// The host or port is invalid.
    #[error(
        "a relay URL must have the form https://HOST[:PORT]/, with no path, query or final dot"
    )]
    Authority,
    /// The certificate pin is invalid.
    #[error("sha256= takes the 64 hexadecimal digits that `homing relay serve` prints")]
    Pin,
    /// The QUIC port is invalid.
    #[error("quic= takes a UDP port")]
    QuicPort,
    /// The fragment has an unknown or repeated parameter.
    #[error("unexpected {part:?} after the #: only sha256=… and quic=… are allowed, once each")]
    Fragment {
        /// The invalid text, truncated to 128 characters.
        part: String,
    },
}
