//! Serves the registry through the tunnel, so that trusted peers need no URL.

use homing_registry::http::{self, Registry};
use tokio::sync::Semaphore;

use crate::handles::streams::Listener;
use crate::primitives::shares::Shares;
use crate::primitives::task;

/// Limits concurrent connections across all peers.
static CONNECTIONS: Semaphore = Semaphore::const_new(64);
/// Connections per peer; additional ones are closed immediately.
const CONNECTIONS_PER_PEER: usize = 8;

/// Serves every stream that trusted peers open, until the listener ends.
pub(super) async fn answer(mut listener: Listener, registry: Registry) {
    let shares = Shares::of(CONNECTIONS_PER_PEER);
    while let Some(stream) = listener.accept().await {
        let Some(share) = shares.take(stream.peer()) else { continue };
        let Ok(permit) = CONNECTIONS.acquire().await else { return };
        let registry = registry.clone();
        task::spawn(async move {
            let peer = stream.peer();
            http::serve_peer(stream, peer, &registry).await;
            drop((permit, share));
        });
    }
}
