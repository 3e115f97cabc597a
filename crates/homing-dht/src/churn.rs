//! Estimates the mean session length and the network size.
//!
//! The session estimate is the maximum likelihood for censored exponential lifetimes, `λ = (1 + D)
//! / (3600 s + E)`, with D dead contacts and E observed contact-seconds, both halved every 30 min.
//! The median of this and each living sibling's latest report lowers it, so one liar has no effect.
//! It does not raise it: under fast churn most siblings are too young to have seen a death. Nor does
//! a median of an hour or more count, because that is what young nodes report in a calm network.
//!
//! The i-th closest of N random IDs is expected at i/N of the ID space. Each lookup and the leafset
//! provide a size sample, and the median is used.

use std::time::Duration;

use homing_types::{Mono, NodeId};

const PRIOR_S: f64 = 3_600.0;
const HALF_LIFE_S: f64 = 1_800.0;
const SAMPLES: usize = 15;
const SESSION_MIN: Duration = Duration::from_secs(30);
const SESSION_MAX: Duration = Duration::from_secs(48 * 3_600);

/// Running estimates of session length and network size.
#[derive(Clone, Debug)]
pub struct Estimates {
    deaths: f64,
    exposure_s: f64,
    at: Mono,
    /// Each sibling's latest report, oldest first.
    heard_s: Vec<(NodeId, u32)>,
    sizes: Vec<f32>,
    next: usize,
    median_size: f64,
}

impl Estimates {
    /// Creates estimates with no samples.
    #[must_use]
    pub fn new(now: Mono) -> Self {
        let (heard_s, sizes) = (vec![], vec![]);
        Self { deaths: 0.0, exposure_s: 0.0, at: now, heard_s, sizes, next: 0, median_size: 0.0 }
    }

    /// Accounts for elapsed time with `contacts` entries in the table.
    pub fn observe(&mut self, contacts: usize, now: Mono) {
        let elapsed = now.since(self.at).as_secs_f64();
        let keep = 0.5f64.powf(elapsed / HALF_LIFE_S);
        self.deaths *= keep;
        self.exposure_s = self.exposure_s * keep + elapsed * contacts as f64;
        self.at = now;
    }

    /// Records a dead contact, and forgets its report.
    pub fn on_death(&mut self, peer: &NodeId) {
        self.deaths += 1.0;
        self.heard_s.retain(|(who, _)| who != peer);
    }

    /// Records a sibling's session estimate.
    pub fn on_report(&mut self, from: NodeId, session_s: u32) {
        self.heard_s.retain(|(who, _)| *who != from);
        if self.heard_s.len() == SAMPLES {
            self.heard_s.remove(0);
        }
        self.heard_s.push((from, session_s));
    }

    /// Returns the local estimate of the mean session length.
    #[must_use]
    pub fn own_session(&self) -> Duration {
        let mean = (PRIOR_S + self.exposure_s) / (1.0 + self.deaths);
        Duration::from_secs_f64(mean).clamp(SESSION_MIN, SESSION_MAX)
    }

    /// Returns the local estimate, or the median of all if that is shorter and rests on deaths.
    #[must_use]
    pub fn session(&self) -> Duration {
        let own = u32::try_from(self.own_session().as_secs()).unwrap_or(u32::MAX);
        let mut all: Vec<u32> = self.heard_s.iter().map(|(_, session_s)| *session_s).collect();
        all.push(own);
        all.sort_unstable();
        let median = Some(all[all.len() / 2]).filter(|median| f64::from(*median) < PRIOR_S);
        Duration::from_secs(u64::from(median.unwrap_or(own).min(own)))
            .clamp(SESSION_MIN, SESSION_MAX)
    }

    /// Returns the network size that follows if the `rank`-th closest node to a key is `share` of
    /// the ID space away.
    #[must_use]
    pub fn size_at(rank: usize, share: f64) -> Option<f64> {
        (rank >= 2 && share > 0.0).then(|| (rank as f64 - 1.0) / share)
    }

    /// Adds [`Self::size_at`] as a sample.
    pub fn sample_size(&mut self, rank: usize, share: f64) {
        let Some(sample) = Self::size_at(rank, share).map(|size| size as f32) else { return };
        if self.sizes.len() < SAMPLES {
            self.sizes.push(sample);
        } else {
            self.sizes[self.next % SAMPLES] = sample;
        }
        self.next = (self.next + 1) % SAMPLES;
        let mut sorted = self.sizes.clone();
        sorted.sort_unstable_by(f32::total_cmp);
        self.median_size = f64::from(sorted[sorted.len() / 2]);
    }

    /// Returns the estimated network size, or `None` before the first sample.
    #[must_use]
    pub fn size(&self) -> Option<f64> {
        (!self.sizes.is_empty()).then_some(self.median_size)
    }
}
