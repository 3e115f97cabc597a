//! The `[audit]` settings: the log, its keepers and its witnesses; see `docs/guides/audit.md`.

use std::time::Duration;

use homing_audit_log::Quota;
use homing_core::audit::NoteKey;
use homing_core::audit::limits::EXTERNAL_WITNESSES_MAX;
use homing_core::audit::note::KeyType;
use homing_core::io::PeerRef;
use homing_os::spelling;

use super::anchor::url;
use super::error::ConfigError;
use super::layers::{Layers, parsed};
use crate::machine;

const WITNESSES: &str = "audit.witnesses";
const KEEPERS: &str = "audit.keepers";
const KEEPERS_MAX: usize = 4;
/// Stands for the node of whichever relay this agent is linked to.
const RELAY: &str = "relay";
const PLACE_BYTES_MAX: usize = 128;

/// This agent's audit log, who keeps and cosigns it, and whose logs this node keeps.
#[derive(Clone, Debug)]
pub struct AuditSettings {
    /// Whether to keep the log. Default `true`, because unlogged events cannot be proved later and
    /// an idle log costs only two sleeping threads.
    pub enabled: bool,
    /// The size limit in bytes. Default 1 GiB, or about three million entries.
    pub bytes_max: u64,
    /// The nodes to which this agent sends copies of its log.
    pub keepers: Vec<Keeper>,
    /// Whether no keeper is set, so that a relay that looks after a fleet of this agent is one.
    pub follows_fleet: bool,
    /// The agents that `audit.witnesses` names.
    pub witnesses: Vec<PeerRef>,
    /// The URL and key of each external witness.
    pub external_witnesses: Vec<(String, NoteKey)>,
    /// What the first entry calls this host.
    pub place: Option<String>,
    /// Whether this node accepts copies.
    pub keep: bool,
    /// Whether that is not set, so that it accepts those of the fleets that it looks after.
    pub keeps_for_wards: bool,
    /// The limits on the copies that this node keeps for others.
    pub quota: Quota,
    /// How long after its last entry a copy is safe from being deleted for its space.
    pub keep_for: Duration,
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

/// An entry of `audit.witnesses`.
enum Witness {
    External(String, NoteKey),
    Peer(PeerRef),
}

impl Layers {
    pub(super) fn audit(&self) -> Result<AuditSettings, ConfigError> {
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

        let listed = self.list(WITNESSES, witness)?;
        if listed.len() > EXTERNAL_WITNESSES_MAX {
            let why = format!("at most {EXTERNAL_WITNESSES_MAX} witnesses are supported");
            return Err(self.refuse(WITNESSES, why));
        }
        let mut witnesses = Vec::new();
        let mut external_witnesses = Vec::new();
        for witness in listed {
            match witness {
                Witness::Peer(peer) => witnesses.push(peer),
                Witness::External(url, key) => external_witnesses.push((url, key)),
            }
        }

        Ok(AuditSettings {
            enabled: self.bool("audit.enabled"),
            bytes_max: self.number("audit.bytes_max", 1 << 20, 1 << 50)?,
            keepers,
            witnesses,
            external_witnesses,
            follows_fleet: !self.is_set(KEEPERS),
            place,
            keep,
            keeps_for_wards: !self.is_set("audit.keep"),
            quota,
            keep_for: Duration::from_secs(self.number("audit.keep_days", 1, 36_500)? * 86_400),
        })
    }
}

impl AuditSettings {
    /// Returns the label for this host. Only an agent with a keeper logs its host name unasked.
    pub fn place(&self) -> Option<String> {
        let host = || place(&machine::host_name()?).ok().filter(|_| !self.keepers.is_empty());
        self.place.clone().or_else(host)
    }
}

fn witness(text: &str) -> Result<Witness, String> {
    let Some((prefix, key)) = text.split_once('#') else {
        let peer = spelling::peer(text).parse().map(Witness::Peer);
        return peer.map_err(|_| "expected URL#VKEY, or the name of a member".into());
    };
    let key: NoteKey = parsed(key)?;
    // Operators often publish the plain Ed25519 form of their cosigning key.
    Ok(Witness::External(url(prefix)?, NoteKey { kind: KeyType::CosignatureV1, ..key }))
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
