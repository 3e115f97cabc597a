//! Learns the new certificate of a relay from the fleet's signature.
//!
//! ```text
//! member ──TLS with the old pin──► relay                          fails
//! member ──GET, unauthenticated──► relay ──signed notices──► member, which verifies them
//! member ──TLS with the new pin──► relay
//! ```
//! The ledger's rules decide who may sign and which statement is the latest. See
//! `spec/20-fleets.md`.

use std::time::Duration;

use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_os::boxed;
use homing_streams::dialer::Dialer;
use homing_transport::unauthenticated;
use homing_types::fleet::limits::LEDGER_BYTES_MAX;
use homing_types::fleet::{FleetId, Ledger, Notice};
use homing_types::{Mono, RelayRef, Wall};
use tokio::time::{sleep, timeout};

use crate::{clock, update};

/// The path of an announcement, which the fleet's ID completes.
pub const PATH: &str = "/.well-known/homing/relays/";
/// Leaves room for a full ledger in base64.
const BYTES_MAX: usize = 2 * LEDGER_BYTES_MAX;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The least time between two rounds. Each also takes a failed handshake, and those back off.
const PAUSE: Duration = Duration::from_secs(1);

/// Asks for announcements whenever a relay's certificate is refused, until the agent stops.
#[boxed]
pub(crate) async fn follow(dialer: Dialer) {
    loop {
        for relay in dialer.transport.mistrusted_relays().await {
            let address = relay.clone();
            let fleets = dialer.agent.query(move |agent| agent.fleet_state().fleets_at(&address));
            let Ok(fleets) = fleets.await else { return };
            for fleet in fleets {
                let Some(notices) = fetch(&relay, fleet).await else { continue };
                let command = Command::Fleet(FleetCommand::Announcement(fleet, notices));
                let _ = dialer.agent.command("the fleet", command).await;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Returns what the fleet has listed in place of a relay `since` some time, after a request has
/// failed that `began` then. A relay that has let it time out is not waited for again.
#[boxed]
pub(crate) async fn successor(
    ledger: &Ledger,
    relay: &RelayRef,
    since: Wall,
    began: Mono,
) -> Option<RelayRef> {
    let allowed = TIMEOUT.checked_sub(clock::since_boot().since(began))?;
    let notices = timeout(allowed, fetch(relay, ledger.id())).await.ok()??;
    let mut ledger = ledger.clone();
    ledger.merge(clock::wall(), notices);
    ledger.relay_changed(relay).filter(|at| *at >= since)?;
    ledger.relays().into_iter().find(|listed| listed.is_same_relay(relay) && listed != relay)
}

/// Returns the notices at a relay's address, whose signers have yet to be checked.
async fn fetch(relay: &RelayRef, fleet: FleetId) -> Option<Vec<Notice>> {
    #[cfg(test)]
    if crate::tests::world::signer_time().is_some() {
        return Some(Vec::new());
    }
    let path = format!("{PATH}{fleet}");
    let body = timeout(TIMEOUT, unauthenticated::get(relay, &path, BYTES_MAX)).await.ok()?;
    let body = body.inspect_err(|error| tracing::debug!(%error, "no announcement")).ok()?;
    update::decode(std::str::from_utf8(&body).ok()?).ok()
}
