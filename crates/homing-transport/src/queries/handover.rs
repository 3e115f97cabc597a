//! Carries packets of a connection's relayed path over another of its paths.
//!
//! A peer gains nothing by this that it could not do through a relay.

use std::time::Duration;

use homing_os::clock;
use homing_types::Mono;
use iroh::endpoint::{Connection, Path, PathId, RecvStream};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::wire::Query;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;
use crate::stale_acks::exemptions::{EXEMPTIONS, Exemptions};

const PACKET_BYTES_MAX: usize = 1_500;
/// More than a handover takes, and less than the outage after which a direct path times out.
const ACKNOWLEDGEMENT_AGE_MAX: Duration = Duration::from_secs(8);
/// The pause after the first packet, which then doubles. A receiver forgets old packets unacknowledged
/// if they arrive together with the confirmation of a later acknowledgement (RFC 9000 §13.2.4).
const PAUSE_MIN: Duration = Duration::from_millis(40);

/// Sends each packet behind a query of its own.
pub(crate) async fn send(connection: Connection, packets: Vec<Vec<u8>>) {
    let query = &Query { has_packet: Some(true), ..Query::default() };
    let connection = &connection;
    send_apart(packets, |packet| async move {
        timeout(HANDSHAKE_TIMEOUT, query.send(connection, &packet)).await.is_ok()
    })
    .await;
}

/// Passes the packets to `send` with growing pauses, until that returns `false`.
async fn send_apart<F: Future<Output = bool>>(
    packets: Vec<Vec<u8>>,
    mut send: impl FnMut(Vec<u8>) -> F,
) {
    let mut pause = PAUSE_MIN;
    for packet in packets {
        debug!(bytes = packet.len(), "handing over a packet of the relayed path");
        if !send(packet).await {
            return;
        }
        sleep(pause).await;
        pause *= 2;
    }
}

pub(super) async fn receive(shared: &Shared, connection: &Connection, mut recv: RecvStream) {
    if let Ok(Ok(packet)) = timeout(HANDSHAKE_TIMEOUT, recv.read_to_end(PACKET_BYTES_MAX)).await {
        for path in connection.paths().iter().filter(Path::is_relay) {
            exempt(&EXEMPTIONS, clock::since_boot(), path.id());
        }
        shared.relays.deliver_packet(connection.remote_id(), &packet);
    }
}

/// Lets the acknowledgement of a handover pass. The probe that found the direct path counts as a
/// later packet of the relayed one. The acknowledgement is dated by that probe, so it may look stale.
fn exempt(exemptions: &Exemptions, now: Mono, relayed: PathId) {
    exemptions.add(now, relayed, ACKNOWLEDGEMENT_AGE_MAX);
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn packets_go_in_order_with_growing_pauses_until_one_is_stuck() {
        let mut times = Vec::new();
        send_apart((0..4).map(|number| vec![number]).collect(), |packet| {
            assert_eq!(usize::from(packet[0]), times.len());
            times.push(clock::instant());
            ready(packet != [2])
        })
        .await;
        let [first, second, third] = times[..] else { panic!("{times:?}") };
        assert!(second >= first + PAUSE_MIN && third >= second + 2 * PAUSE_MIN);
    }

    #[test]
    fn an_acknowledgement_passes_after_a_keep_alive_but_not_after_an_outage() {
        let exemptions = Exemptions::default();
        exempt(&exemptions, Mono(0), PathId::ZERO);
        let passes = |seconds| exemptions.contains(Mono(0), 0, Duration::from_secs(seconds));
        assert_eq!([1, 6, 15].map(passes), [true, true, false]);
    }
}
