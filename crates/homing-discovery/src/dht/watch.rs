//! Samples the DHT state to produce health items and events.
//!
//! A sample copies the routing table, so it is rate-limited and only taken when the driver is
//! awake.

use std::time::Duration;

use homing_control::events::Events;
use homing_control::problem::silence::Addresses;
use homing_core::Agent;
use homing_core::view::{DhtContactView, DhtView};
use homing_home::health::Health;
use homing_types::{Mono, Now};

/// The sampling interval while joining, when a user is likely to be waiting.
const CHECK_INTERVAL_JOINING: Duration = Duration::from_secs(1);
/// The normal sampling interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state at the previous sample.
#[derive(Debug, Default)]
pub struct DhtWatch {
    next: Mono,
    joined: bool,
    serving: Option<bool>,
}

impl DhtWatch {
    /// Returns the DHT state if a sample is due.
    pub fn check(&mut self, agent: &Agent, now: Now) -> Option<DhtView> {
        if now.mono < self.next {
            return None;
        }
        let every = if self.joined { CHECK_INTERVAL } else { CHECK_INTERVAL_JOINING };
        self.next = now.mono.after(every);
        agent.dht_view(now)
    }

    /// Reports changes since the previous sample.
    pub fn report_changes(&mut self, view: &DhtView, events: &Events) {
        if view.joined != self.joined {
            self.joined = view.joined;
            events.dht_joined(view.joined, view.contacts.len());
        }
        if self.serving != Some(view.serving) {
            // The initial role is not a change.
            if self.serving.is_some() {
                events.dht_role(view.serving);
            }
            self.serving = Some(view.serving);
        }
    }
}

/// Sets `dht_alone`, with the addresses at which nothing answers.
pub fn report_isolation(view: &DhtView, agent: &Agent, health: &Health) {
    if view.contacts.iter().any(|contact| contact.failures == 0) {
        return health.clear("dht_alone");
    }
    let seeds = agent.silent_seeds();
    // A client without such peers has nothing to join, or is told that its relay is down.
    let is_alone = view.serving || !seeds.is_empty();
    let silent = Addresses::new(seeds.into_iter().chain(direct_addresses(&view.contacts)));
    health.set("dht_alone", is_alone, || silent.map_or_default(|it| it.silence()));
}

/// Lists each contact's `HOST:PORT`, if it has one.
pub fn direct_addresses(contacts: &[DhtContactView]) -> impl Iterator<Item = String> {
    contacts.iter().filter_map(|it| it.contact.place.direct).map(|address| address.to_string())
}
