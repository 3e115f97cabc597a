//! Frees the data that an outage has stranded on iroh's relayed path.
//!
//! In a long outage the direct path times out, and QUIC sends its data down the relayed one. If a
//! direct path returns first, that data is repeated only when a later packet of the relayed path is
//! acknowledged. So the last of those packets are [handed over](crate::queries::handover) directly.

use std::sync::Arc;

use homing_base::InstanceId;
use homing_congestion::Meter;
use homing_system::task;
use iroh::endpoint::{Connection, Path};
use tokio::time::sleep;

use crate::in_use;
use crate::limits::STREAM_CHECK_PERIOD;
use crate::queries::handover;
use crate::relays::copies::Recording;
use crate::shared::Shared;

/// The checks that follow an outage. They span a keep-alive, which is a second chance.
const CHECKS_MAX: u8 = 14;

/// The state of one connection.
#[derive(Default)]
pub(super) struct Rescue {
    recording: Option<Recording>,
    checks_left: u8,
}

impl Rescue {
    /// Returns whether further checks are needed.
    pub(super) fn is_running(&self) -> bool {
        self.recording.is_some()
    }

    pub(super) fn check(&mut self, shared: &Shared, connection: &Connection, is_silent: bool) {
        let paths = connection.paths();
        let is_relayed = in_use::path(&paths).is_some_and(|it| it.is_relay());
        if is_silent && is_relayed {
            let start =
                || shared.relays.copy_packets(connection.remote_id(), connection.stable_id());
            self.recording.get_or_insert_with(start);
            self.checks_left = CHECKS_MAX;
            return;
        }
        let Some(recording) = &self.recording else { return };
        if self.checks_left == 0 || !is_stranded(connection) {
            self.recording = None;
            return;
        }
        self.checks_left -= 1;
        if !is_relayed {
            task::spawn(handover::send(connection.clone(), recording.take()));
        }
    }
}

/// Does the same after a detour. Until a connection has opened its direct path, QUIC sends on the
/// relayed one, although the relay's failure may be what has ended the detour.
pub(crate) async fn after_detour(shared: Arc<Shared>, endpoint: InstanceId, recording: Recording) {
    for _ in 0..CHECKS_MAX {
        sleep(STREAM_CHECK_PERIOD).await;
        let mut stranded = shared.streams.connections_with(endpoint);
        stranded.retain(is_stranded);
        let Some(connection) = stranded.pop() else { return };
        if in_use::direct_address(&connection).is_some() {
            task::spawn(handover::send(connection, recording.take()));
        }
    }
}

/// Returns whether iroh's relayed path waits for an acknowledgement.
fn is_stranded(connection: &Connection) -> bool {
    let paths = connection.paths();
    let relayed = paths.iter().find(Path::is_relay);
    let meter = relayed.and_then(|it| Meter::of(connection.congestion_state(it.id())?));
    meter.is_some_and(|it| it.is_unanswered())
}
