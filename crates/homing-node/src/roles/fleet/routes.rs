//! `fleet-routes.json`: the public parts of each fleet's token, for later starts.

use std::collections::BTreeMap;

use homing_api::ApiError;
use homing_base::fleet::{FleetId, Token};
use homing_base::limits::RELAYS_MAX;
use homing_base::{Name, RelayRef};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::keyring;
use crate::primitives::text_file;
use crate::resources::config::{Config, peer_hint};
use crate::resources::home::Home;

const FILE: &str = "fleet-routes.json";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Serialises updates of the file. The home's lock excludes other processes.
static WRITER: Mutex<()> = Mutex::new(());

/// The settings that an agent takes from a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Route {
    /// The name, if the invitation allows only one.
    name: Option<Name>,
    pub(crate) relays: Vec<RelayRef>,
    pub(crate) peers: Vec<String>,
}

impl Route {
    pub(crate) fn of(token: &Token) -> Self {
        Self {
            name: token.invitation().names.as_ref().and_then(|n| n.to_string().parse().ok()),
            relays: token.relays.clone(),
            peers: token.peers.iter().map(ToString::to_string).collect(),
        }
    }

    /// Adds the route after the user's own settings.
    pub(super) fn apply(&self, config: &mut Config) {
        config.name = config.name.take().or_else(|| self.name.clone());
        config.peers.extend(self.peers.iter().filter_map(|text| peer_hint(text).ok()));
        for relay in self.relays.iter().filter(|_| !config.relay.enabled) {
            let known = config.relays.iter().any(|other| other.authority() == relay.authority());
            if !known && config.relays.len() < RELAYS_MAX {
                config.relays.push(relay.clone());
            }
        }
    }
}

/// Reads the routes by fleet ID. A damaged file is skipped, and the next join rewrites it.
pub(super) fn read(home: &Home) -> BTreeMap<String, Route> {
    let path = home.dir().join(FILE);
    let text = text_file::read(&path, FILE_BYTES_MAX).ok();
    let routes = text.and_then(|text| serde_json::from_str(&text).ok());
    if routes.is_none() && path.exists() {
        tracing::warn!(path = %path.display(), "ignoring an unreadable file");
    }
    routes.unwrap_or_default()
}

/// Stores or deletes the route of a fleet.
pub(crate) fn save(home: &Home, fleet: FleetId, route: Option<Route>) -> Result<(), ApiError> {
    let _writer = WRITER.lock();
    let mut routes = read(home);
    if routes.remove(&fleet.to_string()) == route {
        return Ok(());
    }
    routes.extend(route.map(|route| (fleet.to_string(), route)));
    keyring::write(&home.dir().join(FILE), &format!("{:#}\n", serde_json::json!(routes)))
}
