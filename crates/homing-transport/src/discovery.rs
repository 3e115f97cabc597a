//! Decides when the main door asks for its external address, and at which relay.
//!
//! iroh asks every 20 to 26 s, each time with a new QUIC connection. Only a link without a direct path
//! needs the answer. A main door with no such link *rests*: it keeps its last external addresses and
//! asks once an hour.
//! A node with one door publishes its addresses and never rests.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use homing_types::RelayRef;
use iroh::{Endpoint, Watcher};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::{DISCOVERY_LINGER, DISCOVERY_PERIOD_IDLE, REBIND_DELAY};
use crate::network_watch::own_v4;
use crate::relays::loopback;
use crate::shared::Shared;
use crate::types::Change;

/// Runs until the transport stops.
pub(crate) async fn run(shared: Arc<Shared>, mut changes: watch::Receiver<Option<Change>>) {
    let Some(main) = shared.doors.pair().map(|pair| pair.main) else { return };
    let (mut reports, mut changed) = (main.net_report(), shared.relays.changed.subscribe());
    // The relays that have not answered by UDP, and the external addresses kept during a rest.
    let (mut silent, mut kept) = (Vec::new(), Vec::new());
    let mut asked = shared.book.discovery();
    let (mut is_measuring, mut is_needed) = (!shared.book.in_use().is_empty(), true);
    let mut timer = pin!(sleep(DISCOVERY_LINGER));
    let (mut was_connected, mut has_moved) = (false, false);

    loop {
        if has_moved && shared.relays.are_unreachable() {
            has_moved = false;
            sleep(REBIND_DELAY).await;
            read_interfaces(&main).await;
        }

        let best = choose(&shared, &mut silent);
        let is_new = best != asked && best.is_some();
        asked = best;

        // What kept the relay from connecting, such as slow DNS, has also failed the measurement.
        let connected = asked.as_ref().filter(|relay| shared.relays.connected().contains(relay));
        let is_outdated = !was_connected && connected.is_some_and(|relay| silent.contains(relay));
        was_connected = connected.is_some();

        if (is_new || is_outdated || is_needed && !is_measuring) && !shared.book.in_use().is_empty()
        {
            shared.doors.measure(&shared.book, asked.as_ref()).await;
            is_measuring = true;
            timer.set(sleep(DISCOVERY_LINGER));
        }

        tokio::select! {
            report = reports.updated() => {
                let Ok(report) = report else { return };
                let Some(report) = report else { continue };
                has_moved = false;
                // A fresh measurement replaces the addresses that were kept during the rest.
                for addr in std::mem::take(&mut kept) {
                    main.remove_external_addr(&addr).await;
                }
                silent.extend(asked.clone().filter(|r| !report.has_udp() && !silent.contains(r)));
            }
            () = &mut timer, if !shared.doors.single() => {
                let has_home = !main.home_relay_status().get().is_empty();
                is_needed = !is_measuring || !has_home || shared.links.seeks_direct_path();
                if !is_needed {
                    kept.extend(rest(&main).await);
                    is_measuring = false;
                }
                timer.set(sleep(if is_needed { DISCOVERY_LINGER } else { DISCOVERY_PERIOD_IDLE }));
            }
            () = shared.main_used.notified() => is_needed = true,
            Ok(()) = changes.changed() => {
                // UDP may reach on the new network what it did not on the old one.
                silent.clear();
                (is_needed, has_moved) = (true, true);
            }
            Ok(()) = changed.changed() => {}
        }
    }
}

/// Returns the first working relay that has not been silent on UDP, or else the first working one.
fn choose(shared: &Shared, silent: &mut Vec<RelayRef>) -> Option<RelayRef> {
    let mut working = shared.relays.working();
    // Address discovery needs TLS.
    working.retain(|relay| relay.url.starts_with("https://"));
    silent.retain(|relay| working.contains(relay));
    working.iter().find(|relay| !silent.contains(relay)).or(working.first()).cloned()
}

/// Makes iroh list the host's addresses again. By itself, it does so only when a measurement differs
/// from the last one, and all are alike while no relay answers.
/// Test: `a_member_that_moves_in_an_outage_is_found`.
async fn read_interfaces(main: &Endpoint) {
    let port = main.bound_sockets().into_iter().find(SocketAddr::is_ipv4).map(|it| it.port());
    if let Some(own) = own_v4().zip(port).map(SocketAddr::from) {
        main.add_external_addr(own).await;
        main.remove_external_addr(&own).await;
    }
}

/// Stops iroh's measurements, and returns the external addresses that it is told to keep.
async fn rest(main: &Endpoint) -> Vec<SocketAddr> {
    let report = main.net_report().get().unwrap_or_default();
    let (v4, v6) = (report.global_v4.map(SocketAddr::V4), report.global_v6.map(SocketAddr::V6));
    let external: Vec<_> = v4.into_iter().chain(v6).collect();
    for addr in &external {
        main.add_external_addr(*addr).await;
    }
    // iroh keeps a home relay that has left its map, and has nothing more to measure.
    main.remove_relay(&loopback::url()).await;
    external
}
