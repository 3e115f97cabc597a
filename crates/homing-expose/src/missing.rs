//! Reports the services and the card that the agent offered on its previous host and lacks here.
//!
//! The core learns the previous host's last record from a relay or peer. They forget it at once, so
//! what is missing is kept in `missing.json` until it is restored or dismissed. Nothing is exposed
//! because of it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use homing_api::HOMING;
use homing_home::health::Health;
use homing_os::{disk, text_file};
use homing_types::{Record, Service, Wall};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

const FILE_BYTES_MAX: u64 = 64 * 1_024;
/// The names remembered per run. The previous record arrives long before there are that many.
const OFFERED_MAX: usize = 1_024;

/// What is missing after a move.
#[derive(Debug)]
pub struct Missing {
    path: PathBuf,
    health: Arc<Health>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    missing: Offer,
    /// What this run has offered or dismissed.
    settled: Offer,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Offer {
    services: BTreeSet<Service>,
    card: bool,
    /// When the key first ran in this home, until the previous host's record has been compared.
    unknown_since: Option<Wall>,
}

impl Missing {
    /// Loads the list. A damaged one only loses the reminder, and counts as empty.
    pub(crate) fn load(path: PathBuf, health: Arc<Health>) -> Self {
        let text = text_file::read(&path, FILE_BYTES_MAX).unwrap_or_default();
        let missing = serde_json::from_str(&text).unwrap_or_default();
        Self { path, health, state: Mutex::new(State { missing, ..State::default() }) }
    }

    /// Notes that an existing key starts in a new home. This run may reach nobody, and a later one
    /// could not tell the previous host's record from this host's. Blocks.
    pub fn on_arrival(&self, now: Wall) {
        self.update(|state| state.missing.unknown_since = Some(now));
    }

    /// Returns whether a record is from the previous host, of which none has been compared yet.
    pub fn awaits(&self, record: &Record) -> bool {
        self.state.lock().missing.unknown_since.is_some_and(|arrival| record.issued < arrival)
    }

    /// Compares the previous host's record with this run. Blocks.
    pub fn compare(&self, record: &Record) {
        let services = record.lasting_services().iter().cloned().collect();
        let offered = Offer { services, card: record.card.is_some(), unknown_since: None };
        if self.update(|state| state.missing = offered)
            && let Some(text) = self.health.text_of("services_missing")
        {
            warn!("missing since the move to this host: {text}");
        }
    }

    /// Notes that a service is offered, and returns whether it was missing.
    pub(crate) fn settle(&self, name: &Service) -> bool {
        self.update(|state| {
            state.missing.services.remove(name);
            if state.settled.services.len() < OFFERED_MAX {
                state.settled.services.insert(name.clone());
            }
        })
    }

    /// Returns whether a service is reported as missing.
    pub(crate) fn has(&self, name: &Service) -> bool {
        self.state.lock().missing.services.contains(name)
    }

    /// Notes that a card was published or withdrawn, and returns whether it was missing.
    pub fn settle_card(&self) -> bool {
        self.update(|state| state.settled.card = true)
    }

    /// Updates the health item, whose commands depend on who reads it.
    pub fn update_health(&self) {
        let state = self.state.lock();
        let services = state.missing.services.iter().map(|name| {
            format!(
                "service {name} (to restore: {HOMING} expose TARGET --name {name}, or mcp expose \
                 for an MCP server; to dismiss: {HOMING} expose rm {name})"
            )
        });
        let card = state.missing.card.then(|| {
            format!(
                "the card (to restore: {HOMING} card publish FILE; to dismiss: {HOMING} card \
                 publish --withdraw)"
            )
        });
        self.health.set_all("services_missing", services.chain(card));
    }

    /// Applies a change, and returns whether something else is missing afterwards.
    fn update(&self, change: impl FnOnce(&mut State)) -> bool {
        let mut state = self.state.lock();
        let before = state.missing.clone();
        change(&mut state);
        let State { missing, settled, .. } = &mut *state;
        missing.services.retain(|name| !settled.services.contains(name));
        missing.card &= !settled.card;
        if *missing == before {
            return false;
        }
        let text = serde_json::to_vec(missing).expect("plain data");
        if let Err(error) = disk::replace_file(&self.path, &text) {
            warn!(%error, "cannot save the list of missing services");
        }
        drop(state);
        self.update_health();
        true
    }
}
