//! Frees the data that a detour has stranded on the direct path.
//!
//! QUIC repeats what a closed path has lost after three timeouts, which can take ten seconds. It does
//! so at once if that path's last packets are acknowledged, so these take the detour too.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use homing_congestion::Meter;
use homing_types::Mono;
use iroh::EndpointId;
use iroh::endpoint::{Connection, PathId};
use tokio::time::sleep;
use tracing::debug;

use super::entry::is_direct;
use super::send;
use super::wire::Frame;
use crate::shared::Shared;
use crate::stale_acks::exemptions::EXEMPTIONS;

/// The head start of the frame with which a dialler closes a path. On a path that is still open, QUIC
/// takes a packet from the entry for a change of address.
const CLOSING_LEAD: Duration = Duration::from_millis(100);

/// The direct paths that have been in use while a detour is at hand, by connection and path.
#[derive(Default)]
pub(super) struct LeftPaths(HashMap<(usize, PathId), LeftPath>);

pub(super) struct LeftPath {
    meter: Meter,
    is_dialler: bool,
}

impl LeftPaths {
    /// Returns the paths that have closed since the previous call.
    pub(super) fn take_closed(&mut self, now: Mono, connections: &[Connection]) -> Vec<LeftPath> {
        let mut closed = std::mem::take(&mut self.0);
        for connection in connections {
            for path in connection.paths().iter().filter(|it| is_direct(connection, it)) {
                let key = (connection.stable_id(), path.id());
                let new = || LeftPath::of(connection, path.id()).filter(|_| path.is_selected());
                if let Some(open) = closed.remove(&key).or_else(new) {
                    EXEMPTIONS.add(now, path.id(), Duration::MAX);
                    self.0.insert(key, open);
                }
            }
        }
        closed.into_values().collect()
    }
}

impl LeftPath {
    fn of(connection: &Connection, path: PathId) -> Option<Self> {
        let meter = Meter::of(connection.congestion_state(path)?)?;
        Some(Self { meter, is_dialler: connection.side().is_client() })
    }

    /// Sends the last packets of a closed path through the relay.
    pub(super) async fn hand_over(self, shared: Arc<Shared>, peer: EndpointId) {
        if self.is_dialler {
            sleep(CLOSING_LEAD).await;
        }
        for packet in self.meter.take_last_packets() {
            debug!(bytes = packet.len(), "handing over a packet of a direct path");
            send(&shared, peer, Frame::Packets { stride: packet.len() as u16, bytes: &packet });
        }
    }
}
