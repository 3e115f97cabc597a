//! Frees the places that a public node's links reserve in iroh's queue towards the relays.
//!
//! iroh 1.4.1 drops a packet that finds all 256 places taken, but its connection still reserves the
//! next free one, until it sends again. After one overflow, hundreds of links can thus hold all
//! places in turn, and each loses every second packet for as long as the load lasts. So the links
//! that have lost a packet there are made to send another, until few of them are left.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use homing_core::io::Door;
use homing_system::clock;
use iroh::EndpointId;
use iroh::endpoint::{Connection, Path};
use tokio::time::sleep;
use tracing::debug;

use crate::limits::LINK_WINDOW_BYTES;
use crate::shared::Shared;
use crate::{activity, in_use, link_handle};

/// The length of that queue. Fewer links cannot reserve all of it.
const PLACES: usize = 256;
/// The reservations that do no harm.
const RESERVED_MAX: usize = PLACES / 2;
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The same while the node has too few links.
const CHECK_PERIOD_SMALL: Duration = Duration::from_secs(10);
/// The time for a packet to pass the queue is counted in steps, which are longer on a busy node.
const STEP: Duration = Duration::from_millis(10);
const STEPS_TO_PASS: usize = 6;
/// The links that are made to send in one step.
const BATCH: usize = PLACES / 4;

/// What has become of one link's packets. The counts are totals.
#[derive(Default)]
struct Account {
    sent: u64,
    passed: u64,
    /// The difference that earlier checks have explained.
    explained: Option<i128>,
    has_reservation: bool,
}

impl Account {
    fn begin_check(&mut self, passed: u64, sent: u64) {
        let missing = i128::from(sent) - i128::from(passed);
        // A packet that was taken for lost may only have been late.
        self.explained = Some(self.explained.unwrap_or(missing).min(missing));
        self.sent = sent;
    }

    /// Takes the count once all that was sent before the check has had time to pass.
    fn end_check(&mut self, passed: u64) {
        let missing = Some(i128::from(self.sent) - i128::from(passed));
        if missing > self.explained {
            self.explained = missing;
            self.has_reservation = true;
        } else if passed > self.passed {
            self.has_reservation = false;
        }
        self.passed = passed;
    }
}

/// Runs until the transport stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut accounts = HashMap::new();
    loop {
        if shared.links.count() < PLACES {
            sleep(clock::on_beat(CHECK_PERIOD_SMALL)).await;
            continue;
        }
        let holders = find_holders(&shared, &mut accounts).await;
        if holders.len() <= RESERVED_MAX {
            drop(holders);
            sleep(CHECK_PERIOD).await;
            continue;
        }
        debug!(links = holders.len(), "freeing reserved places in the queue to the relays");
        for batch in holders.chunks(BATCH) {
            for link in batch {
                activity::ping(link, LINK_WINDOW_BYTES);
            }
            sleep(STEP).await;
        }
    }
}

/// Returns the links that hold a place or wait for one.
async fn find_holders(
    shared: &Shared,
    accounts: &mut HashMap<EndpointId, Account>,
) -> Vec<Connection> {
    let tally = &shared.relays.switch(Door::Main).tally;
    let mut earlier = std::mem::take(accounts);
    let mut links = shared.links.connections();
    // The ping would shrink the window that application streams need.
    links.retain(|it| !link_handle::is_shared(it));
    for link in &links {
        let endpoint = link.remote_id();
        let passed = tally.of(endpoint);
        let Some(sent) = relayed_packets(link) else { continue };
        let mut account = earlier.remove(&endpoint).unwrap_or_default();
        account.begin_check(passed, sent);
        accounts.insert(endpoint, account);
    }
    tally.retain(|endpoint| accounts.contains_key(endpoint));
    for _ in 0..STEPS_TO_PASS {
        sleep(STEP).await;
    }
    for (endpoint, account) in accounts.iter_mut() {
        account.end_check(tally.of(*endpoint));
    }
    links.retain(|it| accounts.get(&it.remote_id()).is_some_and(|it| it.has_reservation));
    links
}

/// Counts the packets that QUIC has sent on a link, if that is relayed.
fn relayed_packets(link: &Connection) -> Option<u64> {
    let paths = link.paths();
    let relayed = in_use::path(&paths).filter(Path::is_relay)?;
    Some(relayed.stats().udp_tx.datagrams)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_holds_a_place_from_a_lost_packet_until_one_passes() {
        let mut account = Account::default();
        for (what, passed_before, sent, passed, has_reservation) in [
            ("packets from before the count", 0, 50, 0, false),
            ("one on its way, and one sent later", 0, 51, 2, false),
            ("a rest", 2, 52, 2, false),
            ("one of two is lost", 3, 54, 3, true),
            ("a rest", 3, 54, 3, true),
            ("a ping passes", 4, 55, 4, false),
            ("one is very late", 4, 56, 4, true),
            ("it has passed", 5, 56, 5, false),
            ("the next is lost", 5, 57, 5, true),
        ] {
            account.begin_check(passed_before, sent);
            account.end_check(passed);
            assert_eq!(account.has_reservation, has_reservation, "{what}");
        }
    }
}
