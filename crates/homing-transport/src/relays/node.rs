//! Finds the node that runs a relay.
//!
//! Its record costs the relay a TCP and a TLS handshake. Members dial the node again when it is
//! overloaded, so they keep the record while the node is heard on the same connection.

use std::sync::Arc;

use homing_core::io::{DialError, Door};
use homing_os::clock;
use homing_types::{Now, RelayRef};
use iroh::EndpointId;

use super::Relays;
use crate::https::{self, RelayNode};
use crate::relay_server::RelayServer;

impl Relays {
    /// Returns the node that was last fetched, if it has spoken on the current connection and has
    /// not left. A relay that restarts ends that connection.
    pub(crate) fn known_node(&self, relay: &RelayRef) -> Option<Arc<RelayNode>> {
        let switch = self.switch(Door::Front);
        let uplink = switch.uplink(relay).filter(|it| it.is_kept() && it.is_up())?;
        let node = uplink.node.lock().clone()?;
        node.record.check_lifetime(Now { mono: clock::since_boot(), wall: clock::wall() }).ok()?;
        let endpoint = EndpointId::from_bytes(&node.record.instance.0).ok()?;
        (switch.heard_on(&uplink, endpoint)? >= uplink.opened()?).then_some(node)
    }

    /// Waits until another instance runs the relay. Fails if the relay goes down.
    pub(crate) async fn successor_of(
        &self,
        relay: &RelayRef,
        known: &RelayNode,
    ) -> Result<Arc<RelayNode>, DialError> {
        let mut changed = self.changed.subscribe();
        loop {
            self.until_usable(relay).await?;
            let node = match self.known_node(relay) {
                Some(node) => node,
                None => self.fetch_node(relay).await?,
            };
            if node.record.instance != known.record.instance {
                return Ok(node);
            }
            changed.changed().await.ok();
        }
    }

    /// Waits while the relay is in doubt or being reconnected, and fails if it is down. Only its
    /// uplinks try it then.
    pub(crate) async fn until_usable(&self, relay: &RelayRef) -> Result<(), DialError> {
        let mut changed = self.changed.subscribe();
        loop {
            let mut uplinks = self.uplinks_to(relay);
            uplinks.retain(|uplink| uplink.is_kept());
            // A relay that denies access still serves its record.
            if uplinks.iter().any(|uplink| uplink.is_denied()) {
                return Ok(());
            }
            if let Some(error) = uplinks.iter().find_map(|uplink| uplink.state().error()) {
                return Err(DialError::Relay(error));
            }
            let is_pending = uplinks.iter().any(|uplink| uplink.is_recovering());
            if !is_pending || changed.changed().await.is_err() {
                return Ok(());
            }
        }
    }

    /// Fetches the record and addresses of a relay's node.
    pub(crate) async fn fetch_node(&self, relay: &RelayRef) -> Result<Arc<RelayNode>, DialError> {
        let server = RelayServer::new(&self.book, relay).map_err(DialError::Relay)?;
        let node = Arc::new(https::well_known(&server).await?);
        if let Some(uplink) = self.switch(Door::Front).uplink(relay) {
            *uplink.node.lock() = Some(node.clone());
        }
        Ok(node)
    }
}
