//! Proximity neighbour selection by random sampling (Rhea et al., USENIX ATC 2004 §4.4).
//!
//! At each refresh, a random spare is pinged and replaces a contact in its bucket if it is at least 10 % faster.
//! Long-lived contacts are more valuable than fast ones (Kademlia §2.2), and a nearby attacker must
//! not take over the table. So at most [`SWAP_SHARE`] of a bucket is replaced per hour, youngest
//! first, and siblings are never replaced.

use std::time::Duration;

use homing_types::{Mono, Now};

use super::Dht;
use super::contact::{Contact, Locator};
use super::limits::{SWAP_SHARE, SWAP_WINDOW};
use super::recovery::JOINING;
use super::request::Purpose;
use super::value::Value;

/// The latency ratio that a replacement must beat (Bamboo's `rt_scale`).
const FASTER: f64 = 0.9;

/// The bucket and time of recent replacements, oldest first; bounded by the per-bucket quota.
#[derive(Clone, Debug, Default)]
pub(super) struct Swaps(Vec<(u8, Mono)>);

impl Swaps {
    /// Returns whether `bucket` has quota for another replacement.
    fn allows(&mut self, bucket: u8, k: usize, now: Mono) -> bool {
        self.0.retain(|(_, at)| now.since(*at) < SWAP_WINDOW);
        let made = self.0.iter().filter(|(b, _)| *b == bucket).count();
        made < (SWAP_SHARE * k as f64) as usize
    }

    fn note(&mut self, bucket: u8, now: Mono) {
        self.0.push((bucket, now));
    }
}

impl<P: Locator, V: Value> Dht<P, V> {
    /// Pings a random spare.
    pub(super) fn sample(&mut self, now: Now) {
        let spares = self.table.spares().len();
        if spares == 0 {
            return;
        }
        let at = self.below(spares);
        let contact = self.table.spares()[at].contact.clone();
        if self.table.has_room_for(&contact) {
            self.queue_verification(&contact);
        } else {
            self.ping(contact, Purpose::Sample, now);
        }
    }

    /// Replaces a slower contact with a spare that answered in `rtt`, if allowed.
    pub(super) fn consider_faster(&mut self, spare: &Contact<P>, rtt: Duration, now: Now) {
        let bucket = u8::try_from(self.table.bucket_of(&spare.id)).expect("below 256");
        if !self.swaps.allows(bucket, self.config.k, now.mono) {
            return;
        }
        let settled = self.intervals().stale.min(JOINING);
        let range = self.table.bucket(usize::from(bucket));
        let crowded = self.table.exceeds_subnet_limit(spare);
        let slowest = self.table.entries()[range.clone()]
            .iter()
            .zip(range)
            .filter(|(e, at)| *at >= self.config.k && now.mono.since(e.since) > settled)
            // Lower latency never earns an over-represented subnet another slot.
            .filter(|(e, _)| !crowded || e.contact.place.group() == spare.place.group())
            .filter_map(|(e, _)| e.rtt.smoothed().map(|slow| (slow, e)))
            .filter(|(slow, _)| rtt < slow.mul_f64(FASTER))
            .map(|(slow, e)| (now.mono.since(e.since) < SWAP_WINDOW, slow, e.contact.id))
            .max();
        if let Some((_, _, id)) = slowest {
            self.table.replace(&id, spare, now.mono);
            self.swaps.note(bucket, now.mono);
            self.stats.replaced += 1;
        }
    }
}
