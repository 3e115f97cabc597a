//! Tells a peer, over a direct path, that its relays do not reach it.
//!
//! A NAT may have forgotten the peer's idle connection to its relay, and only the peer can reopen it.

use iroh::endpoint::Connection;
use tokio::time::timeout;

use super::wire::Query;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;

pub(crate) async fn send(connection: Connection) {
    let query = Query { is_alert: Some(true), ..Query::default() };
    timeout(HANDSHAKE_TIMEOUT, query.send(&connection, &[])).await.ok();
}

pub(super) fn receive(shared: &Shared) {
    shared.relays.expect_caller();
}
