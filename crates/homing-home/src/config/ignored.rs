//! Finds the values that are valid on their own but would have no effect.
//!
//! They do not fail [`Settings::parse`], so that related keys can be set one at a time.

use homing_core::limits::SEEDS_MAX;
use homing_types::limits::SERVICES_MAX;
use homing_types::{IpnsName, ReferenceName};

use super::anchor::{self, AnchorKind};
use super::error::ConfigError;
use super::layers::Layers;
use super::{RelayAccess, Settings};

const COLLATERAL_URLS: [&str; 4] =
    ["attest.intel_url", "attest.amd_url", "attest.nvidia_rim_url", "attest.nvidia_ocsp_url"];

impl Layers {
    /// Lists the settings that a daemon would ignore in whole or in part.
    pub fn ignored(&self, config: &Settings) -> Vec<ConfigError> {
        let (relay, anchor) = (&config.relay, config.anchor.as_ref());
        let audit = &config.audit;
        let no_log = |is_set: bool| is_set && !audit.enabled;
        let needs_log = "it needs audit.enabled = true".to_owned();
        let rules = [
            (
                "relay.allow",
                relay.enabled && !relay.allow.is_empty() && relay.access == RelayAccess::Open,
                "the relay is open to everyone unless relay.access = allow".to_owned(),
            ),
            (
                "services",
                config.services.len() > SERVICES_MAX,
                format!("a record holds at most {SERVICES_MAX} services"),
            ),
            (
                "peers",
                config.peers.len() + config.relays.len() > SEEDS_MAX,
                format!("at most {SEEDS_MAX} peers and relays are used"),
            ),
            ("audit.anchor.kind", no_log(anchor.is_some()), needs_log.clone()),
            (
                "audit.witnesses",
                no_log(!audit.witnesses.is_empty() || !audit.external_witnesses.is_empty()),
                needs_log,
            ),
            (
                "audit.anchor.mode",
                anchor.is_some_and(|anchor| anchor.updates && anchor.kind != AnchorKind::Evm),
                "it needs audit.anchor.kind = evm".to_owned(),
            ),
        ];

        let broken = rules.into_iter().filter(|(_, applies, _)| *applies);
        broken
            .map(|(key, _, why)| self.refuse(key, why))
            .chain(COLLATERAL_URLS.into_iter().filter_map(|key| self.maybe(key, anchor::url).err()))
            .chain(self.list("references.keep", reference).err())
            .collect()
    }
}

fn reference(text: &str) -> Result<(), String> {
    let is_named =
        |(owner, name): (&str, &str)| !owner.is_empty() && name.parse::<ReferenceName>().is_ok();
    let text = text.trim();
    let is_valid = text.parse::<IpnsName>().is_ok() || text.split_once('/').is_some_and(is_named);
    is_valid.then_some(()).ok_or_else(|| "expected AGENT/NAME or an IPNS name (k51…)".to_owned())
}
