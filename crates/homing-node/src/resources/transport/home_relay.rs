//! Makes iroh measure the relays again while a door has no home relay.
//!
//! iroh chooses the home relay from a measurement that gives up after 3 s, and it measures only
//! every 20 to 26 s. One stall at startup would leave the node offline for that long, although its
//! relay works. Relays that are down belong to [`health`](super::health).

use std::sync::Arc;

use iroh::{Endpoint, Watcher};
use tokio::time::sleep;
use tracing::debug;

use super::limits::HOME_RELAY_RETRY;
use super::shared::Shared;

/// Runs until both doors have a home relay. iroh may replace it later, but never drops it.
pub(super) async fn ensure(shared: Arc<Shared>) {
    let Shared { health, book, doors, .. } = &*shared;
    let has_home = |door: &Endpoint| !door.home_relay_status().get().is_empty();
    while !book.configured().is_empty() {
        sleep(HOME_RELAY_RETRY).await;
        if doors.pair().is_none_or(|pair| has_home(&pair.front) && has_home(&pair.main)) {
            return;
        }
        // The lock keeps the monitors from changing the relay map meanwhile.
        let removed = health.removed.lock().await;
        let mut relays = book.configured().iter();
        if let Some(relay) = relays.find(|r| !health.is_down(r) && !removed.contains_key(*r)) {
            debug!(relay = %relay.authority(), "no home relay yet; measuring again");
            // Any change to the map starts a measurement, even one that repeats an entry.
            doors.insert_relay(book, relay).await;
        }
    }
}
