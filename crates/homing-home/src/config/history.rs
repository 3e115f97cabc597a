//! Settings about the keepers of audit logs.

use homing_audit::Quota;
use homing_base::fleet::FleetId;
use homing_core::io::PeerRef;
use homing_system::spelling;

use super::anchor::Witness;
use super::error::ConfigError;
use super::layers::{Layers, parsed};
use crate::machine;

const KEEPERS: &str = "audit.keepers";
const KEEPERS_MAX: usize = 4;
/// Stands for the node of whichever relay this agent is linked to.
const RELAY: &str = "relay";
const PLACE_BYTES_MAX: usize = 128;

/// Who keeps this agent's log, and whose logs this node keeps.
#[derive(Clone, Debug)]
pub struct HistoryConfig {
    /// The nodes to which this agent sends copies of its log.
    pub keepers: Vec<Keeper>,
    /// Whether no keeper is set, so that a relay that looks after a fleet of this agent is one.
    pub follows_fleet: bool,
    /// The agents that `audit.witnesses` names.
    pub witnesses: Vec<PeerRef>,
    /// What the first entry calls this host.
    pub place: Option<String>,
    /// Whether this node accepts copies.
    pub keep: bool,
    /// Whether that is not set, so that it accepts those of the fleets that it looks after.
    pub keeps_for_wards: bool,
    /// The limits on the copies that this node keeps for others.
    pub quota: Quota,
    /// The carried fleets whose members it serves; empty for all.
    pub fleets: Vec<FleetId>,
}

/// A keeper as the settings name it.
#[derive(Clone, Debug)]
pub struct Keeper {
    /// The text that identifies the keeper in settings and reports.
    pub name: String,
    /// `None` for the relay's node.
    pub peer: Option<PeerRef>,
}

impl Keeper {
    /// Returns the keeper that stands for this agent's relay.
    #[must_use]
    pub fn relay() -> Self {
        Self { name: RELAY.to_owned(), peer: None }
    }
}

impl Layers {
    /// Returns the settings about keepers.
    #[doc(hidden)]
    pub fn history(&self) -> Result<HistoryConfig, ConfigError> {
        let keepers = self.list(KEEPERS, keeper)?;
        if keepers.len() > KEEPERS_MAX {
            return Err(self.refuse(KEEPERS, format!("at most {KEEPERS_MAX} keepers are allowed")));
        }
        let bytes = |name| self.number(name, 1 << 16, 1 << 50);
        let quota = Quota {
            bytes_per_agent: bytes("audit.keep_bytes_per_agent")?,
            bytes_max: bytes("audit.keep_bytes_max")?,
        };
        let (place, keep) = (self.maybe("audit.place", place)?, self.bool("audit.keep"));
        let witnesses = self.witnesses()?.into_iter().filter_map(|witness| match witness {
            Witness::Peer(peer) => Some(peer),
            Witness::External => None,
        });
        Ok(HistoryConfig {
            keepers,
            witnesses: witnesses.collect(),
            follows_fleet: !self.is_set(KEEPERS),
            place,
            keep,
            keeps_for_wards: !self.is_set("audit.keep"),
            quota,
            fleets: self.relay_fleets()?,
        })
    }
}

impl HistoryConfig {
    /// Returns the label for this host. Only an agent with a keeper logs its host name unasked.
    pub fn place(&self) -> Option<String> {
        let host = || place(&machine::host_name()?).ok().filter(|_| !self.keepers.is_empty());
        self.place.clone().or_else(host)
    }
}

fn keeper(text: &str) -> Result<Keeper, String> {
    let peer = (text != RELAY).then(|| parsed(&spelling::peer(text))).transpose();
    let peer = peer.map_err(|_| "expected a name, an address, a node ID or `relay`".to_owned())?;
    Ok(Keeper { name: text.to_owned(), peer })
}

fn place(text: &str) -> Result<String, String> {
    if text.len() > PLACE_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(format!("expected one line of at most {PLACE_BYTES_MAX} bytes"));
    }
    Ok(text.to_owned())
}
