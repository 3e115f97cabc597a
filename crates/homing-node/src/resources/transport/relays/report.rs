//! Tells the node and iroh what has happened to the relays.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use homing_base::RelayRef;
use homing_core::io::{Door, Input};
use iroh::{Endpoint, EndpointAddr, Watcher};
use tokio::sync::watch;

use super::loopback;
use super::switch::Switch;
use crate::resources::transport::health::RelayHealth;
use crate::resources::transport::shared::Shared;
use crate::resources::transport::tasks::Tasks;
use crate::resources::transport::types::{ALPN_MESH, Change, TransportEvent};

/// Starts reporting.
pub(crate) fn spawn(shared: &Arc<Shared>, changes: watch::Receiver<Option<Change>>, tasks: &Tasks) {
    tasks.spawn(states(shared.clone()));
    tasks.spawn(doubts(shared.clone()));
    tasks.spawn(discovery(shared.clone(), changes));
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
    let mut doubted = shared.relays.doubted.subscribe();
    while doubted.changed().await.is_ok() {
        let mut endpoints = HashSet::new();
        shared.relays.doubted.send_if_modified(|doubted| {
            endpoints.extend(doubted.drain(..));
            false
        });
        for link in shared.links.to_any_of(&endpoints) {
            shared.emit(TransportEvent::Input(Input::LinkInDoubt { link })).await;
        }
    }
}

/// Chooses the relay that tells the main door its external address: the first that answers by UDP.
async fn discovery(shared: Arc<Shared>, mut changes: watch::Receiver<Option<Change>>) {
    let Some(mut reports) = shared.doors.pair().map(|pair| pair.main.net_report()) else { return };
    let mut changed = shared.relays.changed.subscribe();
    let mut silent: Vec<RelayRef> = Vec::new();
    let mut asked = shared.book.discovery();
    let mut attached = false;
    loop {
        let mut health = shared.relays.health();
        if !health.is_empty() && !std::mem::replace(&mut attached, true) {
            attach(&shared).await;
        }
        health.retain(|relay| relay.error.is_none() && relay.relay.url.starts_with("https://"));
        silent.retain(|relay| health.iter().any(|working| working.relay == *relay));
        let best = health.iter().find(|relay| !silent.contains(&relay.relay)).or(health.first());
        let best = best.map(|best| best.relay.clone());
        if best != asked {
            asked = best;
            if let Some(relay) = &asked {
                shared.doors.discover_at(&shared.book, relay).await;
            }
        }
        tokio::select! {
            report = reports.updated() => match report {
                Ok(Some(report)) if !report.has_udp() => {
                    silent.extend(asked.clone().filter(|asked| !silent.contains(asked)));
                }
                Ok(_) => {}
                Err(_) => return,
            },
            Ok(()) = changes.changed() => silent.clear(),
            Ok(()) = changed.changed() => {}
        }
    }
}

/// Makes both doors connect now and stay connected. On its own, iroh would measure the relay first.
async fn attach(shared: &Shared) {
    let knock = |endpoint: Endpoint, switch: Arc<Switch>| async move {
        let mut attached = switch.attached.subscribe();
        let nobody = EndpointAddr::new(switch.key.nobody).with_relay_url(loopback::url());
        tokio::select! {
            _ = attached.wait_for(|count| *count > 0) => {}
            _ = endpoint.connect(nobody, ALPN_MESH) => {}
        }
    };
    let Some(doors) = shared.doors.pair() else { return };
    shared.doors.add_local_relay().await;
    let [front, main] = [Door::Front, Door::Main].map(|door| shared.relays.switch(door).clone());
    tokio::join!(knock(doors.front, front), knock(doors.main, main));
}
