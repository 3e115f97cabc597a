//! Gets streams going again after packets were lost with a connection to a relay.
//!
//! The lost packets fill QUIC's window, and noq then sends nothing, not even acknowledgements, until
//! its probe timer fires. After a throttled relay, that timer runs for seconds.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_types::InstanceId;
use iroh::endpoint::Connection;
use tokio::time::sleep;

use crate::activity::acknowledgements;
use crate::doors::instance_of;
use crate::shared::Shared;
use crate::{in_use, lifetime};

/// One probe is too few: if both windows are full, only a later one carries an acknowledgement.
const PROBES_MAX: usize = 6;
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// Probes the relayed stream connections of each endpoint that has lost its route.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut running = FuturesUnordered::new();
    loop {
        let rerouted = tokio::select! {
            Some(_) = running.next() => continue,
            rerouted = shared.relays.rerouted.take() => rerouted,
        };
        for endpoint in rerouted.into_iter().map(instance_of) {
            for connection in shared.streams.connections_with(endpoint) {
                let before = acknowledgements(&connection);
                running.push(probe(&shared, endpoint, connection.stable_id(), before));
            }
        }
    }
}

/// Probes a connection until it has more acknowledgements than `before`. No handle is held
/// meanwhile, because that would keep an unused connection open.
async fn probe(shared: &Shared, endpoint: InstanceId, id: usize, before: u64) -> Option<()> {
    let needs_probe = |connection: &Connection| {
        connection.stable_id() == id
            && acknowledgements(connection) == before
            && in_use::direct_address(connection).is_none()
    };
    for _ in 0..PROBES_MAX {
        let connections = shared.streams.connections_with(endpoint);
        lifetime::probe(shared, &connections.into_iter().find(needs_probe)?);
        sleep(PROBE_PAUSE).await;
    }
    Some(())
}
