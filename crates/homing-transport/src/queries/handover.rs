//! Carries packets of a connection's relayed path over another of its paths.
//!
//! A peer gains nothing by this that it could not do through a relay.

use std::time::Duration;

use homing_system::clock;
use iroh::endpoint::{Connection, Path, RecvStream};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::wire::Query;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;
use crate::stale_acks::exemptions::EXEMPTIONS;

const PACKET_BYTES_MAX: usize = 1_500;
/// More than a handover takes, and less than the outage after which a direct path times out.
const ACKNOWLEDGEMENT_AGE_MAX: Duration = Duration::from_secs(8);
/// The pause after the first packet, which then doubles. A receiver forgets old packets unacknowledged
/// if they arrive together with the confirmation of a later acknowledgement (RFC 9000 §13.2.4).
const PAUSE_MIN: Duration = Duration::from_millis(40);

/// Sends each packet behind a query of its own.
pub(crate) async fn send(connection: Connection, packets: Vec<Vec<u8>>) {
    let query = Query { bytes: 0, stream: None, has_packet: Some(true) };
    let mut pause = PAUSE_MIN;
    for packet in packets {
        debug!(bytes = packet.len(), "handing over a packet of the relayed path");
        if timeout(HANDSHAKE_TIMEOUT, query.send(&connection, &packet)).await.is_err() {
            return;
        }
        sleep(pause).await;
        pause *= 2;
    }
}

pub(super) async fn receive(shared: &Shared, connection: &Connection, mut recv: RecvStream) {
    if let Ok(Ok(packet)) = timeout(HANDSHAKE_TIMEOUT, recv.read_to_end(PACKET_BYTES_MAX)).await {
        // The probe that found the direct path counts as a later packet of the relayed one. The
        // acknowledgement is dated by that probe, so it may look stale.
        for path in connection.paths().iter().filter(Path::is_relay) {
            EXEMPTIONS.add(clock::since_boot(), path.id(), ACKNOWLEDGEMENT_AGE_MAX);
        }
        shared.relays.deliver_packet(connection.remote_id(), &packet);
    }
}
