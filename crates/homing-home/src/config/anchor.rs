//! Settings for anchors; see `docs/guides/anchoring.md`.
//!
//! Dependencies between keys are checked when the anchor opens, so that keys can be set one at a
//! time.

use std::path::PathBuf;
use std::time::Duration;

use super::error::ConfigError;
use super::layers::{Layers, duration, one_of};

const KINDS: &[(&str, AnchorKind)] = &[("evm", AnchorKind::Evm), ("rfc3161", AnchorKind::Rfc3161)];
const MODES: &[(&str, bool)] = &[("checkpoint", false), ("update", true)];

/// The `[audit.anchor]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnchorConfig {
    /// The type of anchor.
    pub kind: AnchorKind,
    /// The service's URL, whose path may contain an API key.
    pub url: Option<String>,
    /// The contract's address.
    pub contract: Option<[u8; 20]>,
    /// The chain ID, or 0 if unset.
    pub chain_id: u64,
    /// File with the account's private key.
    pub key_file: Option<PathBuf>,
    /// Keystore instead of `key_file`.
    pub keystore: Option<PathBuf>,
    /// File with the passphrase of `keystore`.
    pub passphrase_file: Option<PathBuf>,
    /// Whether to anchor every update. Off by default, because a checkpoint has a fixed cost.
    pub updates: bool,
    /// The maximum number of updates in one transaction. Default 100.
    pub batch: usize,
    /// The minimum time between anchors. Default ten minutes.
    pub interval: Duration,
    /// The maximum fee, in gwei per gas. Default 50.
    pub max_fee_gwei: u64,
    /// The gas limit per transaction. Default 16 million; EIP-7825 allows 2^24.
    pub max_gas: u64,
    /// The required confirmations. The default, 0, uses the chain's `finalized` block.
    pub confirmations: u64,
    /// The first block to search for earlier anchors.
    pub start_block: u64,
    /// Certificates of the time-stamp authority.
    pub ca_file: Option<PathBuf>,
}

/// Kinds of anchors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnchorKind {
    /// A contract on an EVM chain.
    Evm,
    /// An RFC 3161 time-stamp authority.
    Rfc3161,
}

impl Layers {
    pub(super) fn anchor(&self) -> Result<Option<AnchorConfig>, ConfigError> {
        let kind = self.maybe("audit.anchor.kind", one_of(KINDS))?;
        let path = |name| self.maybe(name, |text: &str| Ok(PathBuf::from(text)));
        let number = |name, least, most| self.number(name, least, most);
        // Validate every value, even while anchoring is off.
        let config = AnchorConfig {
            kind: kind.unwrap_or(AnchorKind::Evm),
            url: self.maybe("audit.anchor.url", url)?,
            contract: self.maybe("audit.anchor.contract", contract)?,
            chain_id: number("audit.anchor.chain_id", 0, u64::MAX >> 1)?,
            key_file: path("audit.anchor.key_file")?,
            keystore: path("audit.anchor.keystore")?,
            passphrase_file: path("audit.anchor.passphrase_file")?,
            updates: self.one("audit.anchor.mode", one_of(MODES))?,
            batch: number("audit.anchor.batch", 1, 1_000)? as usize,
            interval: self.one("audit.anchor.interval", duration)?,
            max_fee_gwei: number("audit.anchor.max_fee_gwei", 1, 1_000_000_000)?,
            max_gas: number("audit.anchor.max_gas", 21_000, 1 << 40)?,
            confirmations: number("audit.anchor.confirmations", 0, 1_000_000)?,
            start_block: number("audit.anchor.start_block", 0, u64::MAX >> 1)?,
            ca_file: path("audit.anchor.ca_file")?,
        };
        Ok(kind.map(|_| config))
    }
}

pub(super) fn url(text: &str) -> Result<String, String> {
    let url = url::Url::parse(text).ok();
    let fits = url.is_some_and(|u| matches!(u.scheme(), "http" | "https") && u.has_host());
    // The error omits the URL, which may contain an API key.
    fits.then(|| text.to_owned()).ok_or_else(|| "expected https://HOST or http://HOST:PORT".into())
}

/// Parses a contract address: `0x` and 40 hexadecimal digits.
///
/// # Errors
/// A description of the expected format.
pub fn contract(text: &str) -> Result<[u8; 20], String> {
    let digits = text.trim_prefix("0x");
    let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    let address = bytes.and_then(|bytes| bytes.try_into().ok());
    address.ok_or_else(|| "expected 0x and 40 hexadecimal digits".into())
}

#[cfg(test)]
mod tests {
    use homing_api::shown::Reader;

    use super::*;
    use crate::config::{Settings, shown};

    #[test]
    fn keys_are_set_one_by_one_and_wrong_values_are_refused() {
        let mut layers = Layers::default();
        assert_eq!(Settings::parse(&layers).unwrap().anchor, None, "off by default");
        layers.flag("audit.anchor.kind", "evm").unwrap();
        layers.flag("audit.anchor.mode", "update").unwrap();
        let anchor = Settings::parse(&layers).unwrap().anchor.expect("on");
        assert!(anchor.updates && anchor.kind == AnchorKind::Evm);
        for (key, value) in
            [("kind", "solana"), ("contract", "0x12"), ("mode", "both"), ("batch", "0")]
        {
            let mut wrong = layers.clone();
            let refused = wrong
                .flag(&format!("audit.anchor.{key}"), value)
                .and_then(|()| Settings::parse(&wrong));
            assert!(refused.is_err(), "{key} = {value}");
        }
    }

    #[test]
    fn the_path_of_a_url_is_not_shown() {
        let without_path = |url| shown::text("audit.anchor.url", url, Reader::Owner);
        assert_eq!(without_path("https://rpc.example/v3/secret"), "https://rpc.example/…");
        assert_eq!(without_path("http://127.0.0.1:8545"), "http://127.0.0.1:8545");
    }
}
