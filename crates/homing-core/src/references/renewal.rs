//! Decides when this agent's references are renewed.

use std::time::Duration;

use homing_types::{Mono, Now};

use super::References;
use super::limits::RENEW_SHARE;
use super::own::OwnGroup;
use crate::io::{OwnReference, ReferenceSettings};

impl OwnReference {
    /// Returns the time since the record was signed, at most its lifetime.
    pub(super) fn age(&self, now: Now) -> Duration {
        self.lifetime.saturating_sub(self.reference.record.ends().since(now.wall))
    }

    pub(super) fn renewal_interval(&self, settings: &ReferenceSettings) -> Duration {
        settings.renew.min(self.lifetime / RENEW_SHARE)
    }
}

impl References {
    /// Returns when the record is due for renewal.
    pub(super) fn renew_after(&mut self, now: Now, stored: &OwnReference) -> Option<Mono> {
        if stored.reference.is_withdrawn() {
            return None;
        }
        let interval = self.jitter(stored.renewal_interval(&self.settings));
        Some(now.mono.after(interval.saturating_sub(stored.age(now))))
    }

    /// Makes the renewals due at once that are overdue by the wall clock. Any other comes in time,
    /// because an interval is a small part of a lifetime.
    pub(super) fn hasten_renewals(&mut self, now: Now) {
        let (settings, names) = (self.settings, self.own.up_to(OwnGroup::Due, Mono::MAX.0));
        let mut turn = now.mono;
        for name in names {
            let Some(own) = self.own.get_mut(&name) else { continue };
            let is_rare = own.is_resting && own.stored.is_lasting();
            let interval = if is_rare {
                super::limits::RESTING_RENEWAL
            } else {
                own.stored.renewal_interval(&settings)
            };
            if own.stored.age(now) < interval {
                continue;
            }

            // There can be thousands of those, so they take turns at the pace of a link.
            if is_rare {
                turn = turn.after(2 * super::limits::REPEAT_PAUSE);
            }
            own.renew_at = own.renew_at.map(|at| at.min(if is_rare { turn } else { now.mono }));
        }
    }
}
