//! Tells the node and iroh what has happened to the relays.

use std::collections::BTreeSet;
use std::sync::Arc;

use homing_core::io::{Door, Input};
use iroh::{Endpoint, EndpointAddr, Watcher};

use super::switch::Switch;
use super::{loopback, recovery};
use crate::doors::instance_of;
use crate::health::RelayHealth;
use crate::shared::Shared;
use crate::tasks::Tasks;
use crate::types::{ALPN_MESH, TransportEvent};

/// Starts reporting.
pub(crate) fn spawn(shared: &Arc<Shared>, tasks: &Tasks) {
    tasks.spawn(states(shared.clone()));
    tasks.spawn(doubts(shared.clone()));
    tasks.spawn(recovery::run(shared.clone()));
    tasks.spawn(attach(shared.clone()));
}

/// Reports each relay in use that goes down or comes back.
async fn states(shared: Arc<Shared>) {
    let mut changed = shared.relays.changed.subscribe();
    let mut down = BTreeSet::new();
    loop {
        let health = shared.relays.health();
        down.retain(|relay| health.iter().any(|known| known.relay == *relay));
        for RelayHealth { relay, error } in health {
            let event = match error {
                Some(error) if down.insert(relay.clone()) => {
                    TransportEvent::RelayDown { relay, error }
                }
                None if down.remove(&relay) => TransportEvent::RelayUp { relay },
                _ => continue,
            };
            shared.emit(event).await;
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Tells the core about peers that a relay has lost. Direct links count too: the peer may have died.
async fn doubts(shared: Arc<Shared>) {
    loop {
        for endpoint in shared.relays.doubted.take().await {
            for link in shared.links.ids_with(instance_of(endpoint)) {
                shared.emit(TransportEvent::Input(Input::LinkInDoubt { link })).await;
            }
        }
    }
}

/// Makes both doors connect to the local relay as soon as the node has relays. On its own, iroh would
/// measure the relay first.
async fn attach(shared: Arc<Shared>) {
    let mut changed = shared.relays.changed.subscribe();
    while shared.book.in_use().is_empty() && changed.changed().await.is_ok() {}
    let knock = |endpoint: Endpoint, switch: Arc<Switch>| async move {
        let mut attached = switch.attached.subscribe();
        let nobody = EndpointAddr::new(switch.key.nobody).with_relay_url(loopback::url());
        tokio::select! {
            _ = attached.wait_for(|count| *count > 0) => {}
            _ = endpoint.connect(nobody, ALPN_MESH) => {}
        }
    };
    let Some(doors) = shared.doors.pair() else { return };
    let [front, main] = [Door::Front, Door::Main].map(|door| shared.relays.switch(door).clone());
    tokio::join!(knock(doors.front.clone(), front), knock(doors.main, main));
    if !shared.doors.single() {
        // iroh keeps a home relay that has left its map, and has nothing more to measure.
        let mut homes = doors.front.home_relay_status();
        while homes.get().is_empty() && homes.updated().await.is_ok() {}
        doors.front.remove_relay(&loopback::url()).await;
    }
}
