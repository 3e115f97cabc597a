//! Confirms quickly at startup that the node is reachable through its relays.
//!
//! iroh only connects to a relay after measuring all of them (about 0.25 s), or when it has a
//! packet to send. The two doors therefore dial each other through the relays, and the refusals
//! prove that both are reachable. With one door, the check just connects early.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use iroh::endpoint::{ConnectError, ConnectingError, ConnectionError};
use iroh::{Endpoint, EndpointAddr, EndpointId, SecretKey, TransportAddr};
use tokio::time::{sleep, timeout};

use super::doors::Pair;
use super::limits::{SELF_CHECK_FIRST, SELF_CHECK_KNOCKS, SELF_CHECK_TIMEOUT};
use super::shared::Shared;
use super::types::ALPN_MESH;

/// Runs the check, then clears the result once iroh has had time to choose a home relay.
pub(super) async fn run(shared: Arc<Shared>) {
    let configured = shared.book.configured().iter();
    let relays: Vec<_> =
        configured.filter_map(|r| shared.book.url(r)).map(TransportAddr::Relay).collect();
    if relays.is_empty() {
        return;
    }
    let Some(Pair { front, main }) = &shared.doors.pair() else { return };
    if shared.doors.single() {
        // No endpoint has this key; the packet only makes the door connect to the relays.
        let nobody = SecretKey::generate().public();
        timeout(SELF_CHECK_TIMEOUT, knock(main, nobody, &relays, Duration::ZERO)).await.ok();
        return;
    }
    let knocks =
        async { tokio::join!(reach(front, main.id(), &relays), reach(main, front.id(), &relays)) };
    if let Ok((true, true)) = timeout(SELF_CHECK_TIMEOUT, knocks).await {
        shared.reached.send_replace(true);
        sleep(SELF_CHECK_TIMEOUT).await;
        shared.reached.send_replace(false);
    }
}

/// Dials with exponential backoff until an attempt is answered.
async fn reach(from: &Endpoint, to: EndpointId, relays: &[TransportAddr]) -> bool {
    let pauses = (0..SELF_CHECK_KNOCKS).map(|n| SELF_CHECK_FIRST * 2_u32.pow(n));
    let mut knocks: FuturesUnordered<_> = pauses.map(|p| knock(from, to, relays, p)).collect();
    while let Some(answered) = knocks.next().await {
        if answered {
            return true;
        }
    }
    false
}

/// Returns whether the other end answered, even with a refusal.
async fn knock(from: &Endpoint, to: EndpointId, relays: &[TransportAddr], pause: Duration) -> bool {
    sleep(pause).await;
    let addr = EndpointAddr::from_parts(to, relays.iter().cloned());
    match from.connect(addr, ALPN_MESH).await {
        Ok(_) => true,
        Err(ConnectError::Connection { source, .. })
        | Err(ConnectError::Connecting {
            source: ConnectingError::ConnectionError { source, .. },
            ..
        }) => matches!(source, ConnectionError::ConnectionClosed(_)),
        Err(_) => false,
    }
}
