//! Frees the data that is stranded on iroh's relayed path.
//!
//! QUIC sends on that path whenever no other is selected: in a long outage, and for a moment during
//! each change of path. If the relay is down, the data is repeated only when a later packet of that
//! path is acknowledged. So its last packets are [handed over](crate::queries::handover) on the new one.

use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use homing_congestion::Meter;
use homing_system::{clock, task};
use iroh::endpoint::{Connection, Path, PathEvent, WeakConnectionHandle};
use tokio::time::sleep;

use super::readings::route_of;
use crate::choice::direct::Route;
use crate::doors::remote_of;
use crate::queries::handover;
use crate::shared::Shared;

/// How long a relay may take to answer. Handing over sooner would repeat what is only on its way.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// The checks that follow a change of path. They span several keep-alives, each another chance.
const CHECKS_MAX: u8 = 40;

/// Looks at the relayed path after each change of path, until the connection closes.
pub(super) fn watch(shared: &Arc<Shared>, connection: &Connection) {
    let mut changes = connection.path_events().filter(|event| {
        ready(matches!(event, PathEvent::Selected { .. } | PathEvent::Lagged { .. }))
    });
    let rescue = Rescue { shared: Arc::downgrade(shared), connection: connection.weak_handle() };
    shared.detours.tasks.spawn(async move {
        let mut is_open = changes.next().await.is_some();
        while is_open {
            let change = tokio::select! {
                change = changes.next() => change,
                _ = rescue.run() => changes.next().await,
            };
            is_open = change.is_some();
        }
    });
}

struct Rescue {
    shared: Weak<Shared>,
    /// Weak, because a connection closes when its users have dropped it.
    connection: WeakConnectionHandle,
}

impl Rescue {
    /// Runs until the relayed path is answered, or in use again.
    async fn run(&self) -> Option<()> {
        for _ in 0..CHECKS_MAX {
            // The first check cannot wait. If the keys have changed during an outage, the peer
            // forgets the old ones within a few round trips (RFC 9001 §6.5).
            let meter = self.check()?;
            sleep(SILENCE_MAX).await;
            meter.silent_for(clock::instant())?;
        }
        Some(())
    }

    /// Hands over what is overdue, and returns the relayed path's meter unless that path is in use.
    fn check(&self) -> Option<Meter> {
        let connection = self.connection.upgrade().filter(has_left_relay)?;
        let path = connection.paths().iter().find(Path::is_relay)?.id();
        let meter = Meter::of(connection.congestion_state(path)?)?;
        if meter.silent_for(clock::instant()).is_some_and(|time| time >= SILENCE_MAX) {
            // A full window would hold the keep-alive back.
            meter.allow_probe();
            if let Some(carrier) = self.carrier(&connection) {
                task::spawn(handover::send(carrier, meter.take_last_packets()));
            }
        }
        Some(meter)
    }

    /// Prefers the stranded connection itself. A link takes no queries, so it needs another.
    fn carrier(&self, stranded: &Connection) -> Option<Connection> {
        let open = self.shared.upgrade()?.streams.connections_with(remote_of(stranded));
        let usable = open.into_iter().filter(has_left_relay);
        usable.max_by_key(|it| it.stable_id() == stranded.stable_id())
    }
}

fn has_left_relay(connection: &Connection) -> bool {
    route_of(connection).is_some_and(|route| route != Route::Relay)
}
