//! `fleet-routes.json`: the public parts of each fleet's token, for later starts.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use homing_api::ApiError;
use homing_api::documents::Status;
use homing_core::io::TokenRelays;
use homing_home::config::{Settings, peer_hint};
use homing_home::home::Home;
use homing_os::text_file;
use homing_types::fleet::{FleetId, Token};
use homing_types::{Name, RelayRef, Wall};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::keyring;

const FILE: &str = "fleet-routes.json";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Serialises updates of the file. The home's lock excludes other processes.
static WRITER: Mutex<()> = Mutex::new(());

/// The settings that an agent takes from a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// The name, if the invitation allows only one.
    name: Option<Name>,
    /// The relays through which the fleet is reached.
    pub relays: Vec<RelayRef>,
    /// The peers to contact first.
    pub peers: Vec<String>,
    /// The addresses of the relays' stand-ins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stand_ins: Vec<SocketAddr>,
    /// Which token this is; earlier versions did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<Source>,
}

/// Identifies a token without its secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Source {
    invitation: String,
    /// When the invitation was issued, and when it was last extended; later tokens sort higher.
    dates_ms: (u64, u64),
}

impl Route {
    pub(crate) fn of(token: &Token) -> Self {
        Self {
            name: token.invitation().names.as_ref().and_then(|n| n.to_string().parse().ok()),
            relays: token.relays.clone(),
            peers: token.peers.iter().map(ToString::to_string).chain(token.hosts.clone()).collect(),
            stand_ins: token.stand_ins.clone(),
            source: Some(Source {
                invitation: token.invitation().key.to_string(),
                dates_ms: dates_ms(token),
            }),
        }
    }

    /// Returns whether the route is known to come from a token that was issued after `token`.
    pub(crate) fn is_newer_than(&self, token: &Token) -> bool {
        self.source.as_ref().is_some_and(|source| source.dates_ms > dates_ms(token))
    }

    /// Returns whether the route may come from the invitation of `token`.
    pub(crate) fn may_share_invitation(&self, token: &Token) -> bool {
        let invitation = token.invitation().key.to_string();
        self.source.as_ref().is_none_or(|source| source.invitation == invitation)
    }

    /// Adds the name and the peers after the user's own settings.
    pub(crate) fn apply(&self, config: &mut Settings) {
        config.name = config.name.take().or_else(|| self.name.clone());
        config.peers.extend(self.peers.iter().filter_map(|text| peer_hint(text).ok()));
    }

    /// Returns the relays in the form that the core takes.
    pub(crate) fn token_relays(&self) -> TokenRelays {
        let signed = Wall(self.source.as_ref().map_or(0, |source| source.dates_ms.1));
        TokenRelays { signed, relays: self.relays.clone(), stand_ins: self.stand_ins.clone() }
    }
}

/// Lists the DNS name of the inviting agent, and the fleet's stand-ins. The name goes without an
/// identity, so that it can later be pointed at any other member.
#[must_use]
pub(crate) fn token_hosts(fleet: &Name, status: Status) -> Vec<String> {
    let stand_ins = status.stand_ins.iter().filter(|it| it.fleet == fleet.as_str());
    let stand_ins =
        stand_ins.filter_map(|it| Some(format!("{}@{}", it.member.node_id, it.direct?)));
    status.public_name.into_iter().chain(stand_ins).collect()
}

/// Lists the addresses at which a token's holder finds a fleet while its relays are away.
#[must_use]
pub(crate) fn token_stand_ins(fleet: &Name, status: &Status) -> Vec<SocketAddr> {
    let stand_ins = status.stand_ins.iter().filter(|it| it.fleet == fleet.as_str());
    stand_ins.filter_map(|it| it.direct).collect()
}

/// Reads the routes by fleet ID. A damaged file is skipped, and the next join rewrites it.
pub(crate) fn read(home: &Home) -> BTreeMap<String, Route> {
    let path = home.dir().join(FILE);
    let text = text_file::read(&path, FILE_BYTES_MAX).ok();
    let routes = text.and_then(|text| serde_json::from_str(&text).ok());
    if routes.is_none() && path.exists() {
        tracing::warn!(path = %path.display(), "ignoring an unreadable file");
    }
    routes.unwrap_or_default()
}

fn dates_ms(token: &Token) -> (u64, u64) {
    (token.notice().issued().0, token.notice().signed().0)
}

/// Returns the stored route to the fleet of `token`.
pub(crate) fn stored(home: &Home, token: &Token) -> Option<Route> {
    read(home).remove(&token.ledger().id().to_string())
}

/// Returns whether `token` may be newer than the one that the agent last joined its fleet with.
pub(crate) fn is_news(home: &Home, token: &Token) -> bool {
    let source = stored(home, token).and_then(|route| route.source);
    source.is_none_or(|source| source.dates_ms < dates_ms(token))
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
