//! The servers that `--relay public` stands for.

use std::fmt;
use std::str::FromStr;

use homing_types::RelayRef;
use homing_types::limits::RELAYS_MAX;
use homing_types::relay::RelayParseError;

use super::anchor;
use super::audit::AuditSettings;
use super::error::ConfigError;
use super::layers::{Layers, parsed};

const PUBLIC: &str = "public";
const RELAYS: &str = "public.relays";
const LOOKUP: &str = "public.lookup";

/// A relay as a user names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelayChoice {
    /// All of [`PublicServers::relays`].
    Public,
    /// One relay.
    Url(RelayRef),
}

impl FromStr for RelayChoice {
    type Err = RelayParseError;

    fn from_str(text: &str) -> Result<Self, RelayParseError> {
        if text.eq_ignore_ascii_case(PUBLIC) {
            Ok(Self::Public)
        } else {
            text.parse().map(Self::Url)
        }
    }
}

impl fmt::Display for RelayChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Public => f.write_str(PUBLIC),
            Self::Url(relay) => write!(f, "{relay}"),
        }
    }
}

/// The public servers. An agent contacts them only if its settings or a fleet name such a relay.
#[derive(Clone, Debug)]
pub struct PublicServers {
    /// Plain iroh relays, which have no node.
    pub relays: Vec<RelayRef>,
    /// The pkarr server.
    pub lookup: url::Url,
}

impl PublicServers {
    /// Validates only the `[public]` keys.
    pub fn parse(layers: &Layers) -> Result<Self, ConfigError> {
        let relays: Vec<RelayRef> = layers.list(RELAYS, parsed)?;
        if !(1..=RELAYS_MAX).contains(&relays.len()) {
            return Err(layers.refuse(RELAYS, format!("expected 1 to {RELAYS_MAX} relays")));
        }
        let lookup = layers.one(LOOKUP, |text: &str| parsed(&anchor::url(text)?))?;
        Ok(Self { relays, lookup })
    }

    /// Says whose servers these are, what they see and what they are for.
    #[must_use]
    pub fn notice(&self) -> String {
        let relays: Vec<_> = self.relays.iter().map(RelayRef::authority).collect();
        format!(
            "this agent uses public relays ({}) and a lookup server ({}). Unless {RELAYS} and \
             {LOOKUP} name others, they belong to n0, the makers of iroh, and not to Homing. They \
             see your IP address, who talks to whom, when and how much, but no content. They limit \
             rates and promise no uptime, so use them only to try Homing out; for production, run \
             `homing relay serve` on a public host",
            relays.join(", "),
            self.lookup.host_str().unwrap_or_default()
        )
    }
}

impl Layers {
    /// Returns the configured relays, with `public` spelt out.
    pub(super) fn relays(
        &self,
        servers: &PublicServers,
        audit: &AuditSettings,
    ) -> Result<Vec<RelayRef>, ConfigError> {
        let public = &servers.relays;
        let mut relays = Vec::new();
        for choice in self.list("relays", parsed::<RelayChoice>)? {
            match choice {
                RelayChoice::Url(relay) => relays.push(relay),
                RelayChoice::Public => {
                    relays.retain(|relay| !relay.is_among(public));
                    relays.extend(public.iter().cloned());
                }
            }
        }
        let are_public = !relays.is_empty() && relays.iter().all(|relay| relay.is_among(public));
        if are_public && audit.keepers.iter().any(|keeper| keeper.peer.is_none()) {
            let why = "a public relay keeps no logs; name a peer, or use a relay of your own";
            return Err(self.refuse("audit.keepers", why));
        }
        Ok(relays)
    }
}
