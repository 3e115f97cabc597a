//! Makes iroh probe the addresses of its peers.
//!
//! iroh has no call for that, but does it whenever this node gains an address. So the node shows one
//! for a moment that leads nowhere. That reaches every peer, so the pause between two punches grows
//! with their number.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

use super::table::Punches;
use crate::crowd;
use crate::shared::Shared;

/// The port of the addresses that are shown: discard (RFC 863).
const PORT: u16 = 9;
/// How long an address is shown, which is also the shortest pause.
const SHOWN_FOR: Duration = Duration::from_millis(300);
/// The further pause for each peer, before a punch that is known to help.
const MOVE_PAUSE_PER_PEER: Duration = Duration::from_millis(5);
/// What each peer of a crowd adds to that, so that one bad path cannot keep a hub busy.
const MOVE_PAUSE_IN_CROWD: Duration = Duration::from_millis(45);
/// The further pause for each peer, before a punch that may help.
const SEARCH_PAUSE_PER_PEER: Duration = Duration::from_millis(150);

/// Returns whether an address is one of those that are shown.
pub(super) fn is_shown(address: SocketAddr) -> bool {
    address.ip().is_loopback() && address.port() == PORT
}

/// Runs until the transport stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let Some(main) = shared.doors.pair().map(|pair| pair.main) else { return };
    let Punches { moves, searches } = &shared.detours.punches;
    // An address of the previous punch would not count as new.
    for host in (2..=u8::MAX).cycle() {
        let peers = shared.detours.peers.lock().len() as u32;
        let crowded = peers.saturating_sub(crowd::LINKS_MIN as u32);
        let move_pause = MOVE_PAUSE_PER_PEER * peers + MOVE_PAUSE_IN_CROWD * crowded;
        tokio::select! {
            () = request_after(move_pause, moves) => {}
            () = request_after(SEARCH_PAUSE_PER_PEER * peers, searches) => {}
        }
        // A path that is still bad afterwards asks again.
        if shared.crowd.behind_for().is_some() {
            continue;
        }
        let address = SocketAddr::from(([127, 0, 0, host], PORT));
        main.add_external_addr(address).await;
        sleep(SHOWN_FOR).await;
        main.remove_external_addr(&address).await;
    }
}

async fn request_after(pause: Duration, requests: &Notify) {
    sleep(pause).await;
    requests.notified().await;
}
