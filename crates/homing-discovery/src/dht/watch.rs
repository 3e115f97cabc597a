//! Samples the DHT state to produce health items and events.
//!
//! A sample copies the routing table, so it is rate-limited and only taken when the driver is
//! awake.

use std::time::Duration;

use homing_base::{Mono, Now};
use homing_control::events::Events;
use homing_core::Agent;
use homing_core::view::DhtView;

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
