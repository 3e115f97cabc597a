//! Periodically checks references and warns before they become unavailable.

use std::time::Duration;

use homing_api::references::ReferenceState;
use homing_api::words;
use homing_core::Agent;
use homing_core::io::ReferenceView;
use homing_home::health::Health;
use homing_types::{Mono, Now, Wall};

/// The interval between checks for every 256 references, since each check copies all their views.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of references listed in one condition.
const NAMED_MAX: usize = 5;

/// Checks references periodically and warns before they become unavailable.
#[derive(Debug, Default)]
pub struct ReferenceWatch {
    next: Mono,
}

impl ReferenceWatch {
    /// Updates the health conditions for references if a check is due.
    pub fn check(&mut self, agent: &Agent, health: &Health, now: Now) {
        if now.mono < self.next {
            return;
        }
        let views = agent.references(now);
        self.next = now.mono.after(CHECK_INTERVAL * (1 + views.len() as u32 / 256));
        let conditions = [
            ("reference_expired", ReferenceState::Expired),
            ("reference_expiring", ReferenceState::Expiring),
            ("reference_alone", ReferenceState::Alone),
        ];
        for (code, state) in conditions {
            let is_so = |view: &&ReferenceView| state_of(view, now.wall) == state;
            let found: Vec<_> = views.iter().filter(is_so).collect();
            health.set(code, !found.is_empty(), || list(&found, now));
        }
        let unkept: Vec<_> = views.iter().filter(|view| view.away.is_some()).collect();
        health.set("reference_unkept", !unkept.is_empty(), || list(&unkept, now));
    }
}

fn list(views: &[&ReferenceView], now: Now) -> String {
    let describe = |view: &&ReferenceView| match view.remaining(now.wall) {
        rest if rest.as_secs() == 0 || view.is_lasting() => view.key.to_string(),
        rest => format!("{} for another {}", view.key, words::duration(rest)),
    };
    words::abridged(views.iter().map(describe), NAMED_MAX).join("; ")
}

/// Derives a reference's state from the copies that other nodes hold.
pub fn state_of(view: &ReferenceView, now: Wall) -> ReferenceState {
    let Some(reference) = &view.reference else { return ReferenceState::Unknown };
    let remaining = view.remaining(now);
    if view.is_withdrawn() {
        ReferenceState::Withdrawn
    } else if view.is_resting && reference.stands(now) {
        ReferenceState::Ok
    } else if view.in_grace_period {
        ReferenceState::Announcing
    } else if !reference.stands(now) {
        ReferenceState::Expired
    } else if view.outside.is_none() {
        ReferenceState::Alone
    } else if !reference.is_lasting() && remaining < view.lifetime / 2 {
        ReferenceState::Expiring
    } else {
        ReferenceState::Ok
    }
}
