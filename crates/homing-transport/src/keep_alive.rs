//! Sends a public node's keep-alives in batches.
//!
//! QUIC sends a packet on a link that has been silent for 5 s. On a relay with hundreds of members,
//! waking up for each of them is most of the work. So the relay gets in first, on many links at once.

use std::sync::Arc;

use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::limits::{
    KEEP_ALIVE_BATCH, KEEP_ALIVE_BATCH_PAUSE, KEEP_ALIVE_PUBLIC, LINK_WINDOW_BYTES,
};
use crate::shared::Shared;
use crate::{activity, link_handle};

/// Runs until the transport stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut rounds = interval(KEEP_ALIVE_PUBLIC);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        for batch in shared.links.connections().chunks(KEEP_ALIVE_BATCH) {
            // The ping would shrink the window that application streams need.
            for connection in batch.iter().filter(|it| !link_handle::is_shared(it)) {
                activity::ping(connection, LINK_WINDOW_BYTES);
            }
            sleep(KEEP_ALIVE_BATCH_PAUSE).await;
        }
    }
}
