//! What the [driver](super::driver) gives the transport of one leg.

use std::sync::Arc;

use homing_mcp_client::client::route::Event;
use tokio::sync::mpsc;

use super::remote::Remote;

/// A transport's way to the peer and to the driver.
pub(super) struct Leg {
    pub(super) number: u32,
    pub(super) remote: Arc<Remote>,
    pub(super) events: mpsc::Sender<(u32, Event)>,
}

impl Leg {
    pub(super) async fn report(&self, event: Event) {
        self.events.send((self.number, event)).await.ok();
    }
}
