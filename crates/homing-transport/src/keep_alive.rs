//! Sends a public node's keep-alives in batches.
//!
//! QUIC sends a packet on a link that has been silent for 5 s. On a relay with hundreds of members,
//! waking up for each of them is most of the work. So the relay gets in first, on many links at once.
//!
//! The batches are small and far apart, so that they cannot overflow iroh's queue towards the relays.

use std::sync::Arc;

use iroh::endpoint::WeakConnectionHandle;
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use crate::limits::{KEEP_ALIVE_BATCH, KEEP_ALIVE_PUBLIC, LINK_WINDOW_BYTES};
use crate::shared::Shared;
use crate::{activity, link_handle};

/// Runs until the transport stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut rounds = interval(KEEP_ALIVE_PUBLIC);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let began = rounds.tick().await;
        let mut links = shared.links.connections();
        // The ping would shrink the window that application streams need.
        links.retain(|it| !link_handle::is_shared(it));
        // Weak, because a connection closes with its last handle.
        let links: Vec<_> = links.into_iter().map(|it| it.weak_handle()).collect();
        let batches = links.chunks(KEEP_ALIVE_BATCH);
        let pause = KEEP_ALIVE_PUBLIC / batches.len().max(1) as u32;
        for (batch, number) in batches.zip(0_u32..) {
            sleep_until(began + pause * number).await;
            for connection in batch.iter().filter_map(WeakConnectionHandle::upgrade) {
                activity::ping(&connection, LINK_WINDOW_BYTES);
            }
        }
    }
}
