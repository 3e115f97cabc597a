//! The network-wide DHT mode and the rule for choosing it.
//!
//! ```text
//! /homing/dht/kademlia        /homing/dht/cluster/S        S: members above which a cluster splits
//! ```
//! The mode is published as a bound [`homing_types::Reference`] named [`SETTING_NAME`], owned by an
//! identity that all nodes are configured with. It is signed and resolved like any other reference;
//! see `spec/08-dht.md`. [`Advisor`] picks the mode from the owner's measurements:
//!
//! ```text
//! turnover = 3,600 s / mean session, per hour
//!            0 ......... CALM ................. BUSY .........
//!            kademlia  │  as it is             │  clusters of 16, from 256 nodes on of 64
//! ```
//! The gap between the thresholds and a hold time prevent flapping. Clusters start to pay off at
//! about one turnover per hour. The thresholds are lower because failures are detected late, which
//! inflates the measured session two- to threefold.

use std::time::Duration;

use homing_types::Mono;

use super::Mode;
use crate::cluster::Bounds;

/// The name of the reference that holds the mode.
pub const SETTING_NAME: &str = "dht-setting";
const PATH: &str = "/homing/dht/";
/// The measured turnovers per hour at which cluster mode is chosen.
const BUSY: f64 = 0.75;
/// The measured turnovers per hour below which Kademlia mode is chosen.
const LOW_TURNOVER: f64 = 0.4;
/// The network size at which clusters grow to 64. They return to 16 below half of it.
const MANY: f64 = 256.0;

/// Failures required before the churn estimate reflects more than its prior.
const DEATHS_MIN: u64 = 3;

/// Measurements from the node that owns the setting.
#[derive(Clone, Copy, Debug)]
pub struct Measurements {
    /// The estimated network size, if known.
    pub size: Option<f64>,
    /// The mean session length of a node.
    pub session: Duration,
    /// Dead contacts detected since startup.
    pub deaths: u64,
}

/// Chooses a mode for the whole network.
#[derive(Clone, Debug)]
pub struct Advisor {
    dwell: Duration,
    /// A pending recommendation and when it was first made.
    pending: Option<(Mode, Mono)>,
}

impl Advisor {
    /// Creates an advisor that acts once a recommendation has held for `dwell`.
    #[must_use]
    pub fn new(dwell: Duration) -> Self {
        Self { dwell, pending: None }
    }

    /// Records a measurement and returns the new mode if it is time to switch.
    pub fn observe(&mut self, measured: &Measurements, current: Mode, now: Mono) -> Option<Mode> {
        let wanted = wanted(measured, current);
        if wanted == current {
            self.pending = None;
            return None;
        }
        let since = match self.pending {
            Some((mode, since)) if mode == wanted => since,
            _ => now,
        };
        self.pending = Some((wanted, since));
        if now.since(since) < self.dwell {
            return None;
        }
        self.pending = None;
        Some(wanted)
    }
}

fn wanted(measured: &Measurements, current: Mode) -> Mode {
    let Some(size) = measured.size else { return current };
    let turnover = 3_600.0 / measured.session.as_secs_f64().max(1.0);
    let grown = matches!(current, Mode::Cluster(bounds) if bounds.split_above >= 64);
    let many = if grown { MANY / 2.0 } else { MANY };
    let split_above = if size >= many { 64 } else { 16 };
    match current {
        Mode::Kademlia if turnover < BUSY || measured.deaths < DEATHS_MIN => current,
        Mode::Cluster(_) if turnover < LOW_TURNOVER => Mode::Kademlia,
        _ => Mode::Cluster(Bounds { split_above }),
    }
}

impl Mode {
    /// Returns the value of the reference.
    #[must_use]
    pub fn setting(self) -> String {
        match self {
            Self::Kademlia => format!("{PATH}kademlia"),
            Self::Cluster(Bounds { split_above }) => format!("{PATH}cluster/{split_above}"),
        }
    }

    /// Parses a setting. Returns `None` for an unknown mode or an invalid cluster size.
    #[must_use]
    pub fn from_setting(value: &str) -> Option<Self> {
        let choice = value.strip_prefix(PATH)?;
        let mode = match choice.strip_prefix("cluster/") {
            Some(size) => Self::Cluster(Bounds { split_above: size.parse().ok()? }.check().ok()?),
            None => Self::Kademlia,
        };
        // Accept only the canonical form.
        (mode.setting() == value).then_some(mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const SMALL: Mode = Mode::Cluster(Bounds { split_above: 16 });
    const LARGE: Mode = Mode::Cluster(Bounds { split_above: 64 });

    fn measured(size: f64, session_minutes: u32) -> Measurements {
        Measurements { size: Some(size), session: session_minutes * MINUTE, deaths: 3 }
    }

    /// Returns the mode chosen within an hour of constant conditions, and the minute it was chosen.
    fn chosen(size: f64, session_minutes: u32, current: Mode) -> Option<(u64, Mode)> {
        let mut advisor = Advisor::new(10 * MINUTE);
        (0..60).find_map(|minute| {
            let now = Mono::default().after(Duration::from_secs(60 * minute));
            let choice = advisor.observe(&measured(size, session_minutes), current, now);
            choice.map(|mode| (minute, mode))
        })
    }

    #[test]
    fn churn_that_lasts_is_answered_by_clusters_and_calm_ends_them() {
        assert_eq!(chosen(40.0, 15, Mode::Kademlia), Some((10, SMALL)));
        assert_eq!(chosen(1_000.0, 15, Mode::Kademlia), Some((10, LARGE)));
        assert_eq!(chosen(1_000.0, 300, LARGE), Some((10, Mode::Kademlia)));
        assert_eq!(chosen(1_000.0, 300, Mode::Kademlia), None);
        assert_eq!(chosen(1_000.0, 15, LARGE), None);
    }

    #[test]
    fn the_mode_is_kept_between_the_thresholds() {
        for current in [Mode::Kademlia, SMALL] {
            assert_eq!(chosen(40.0, 100, current), None, "{current:?}");
        }
        assert_eq!(chosen(200.0, 15, LARGE), None);
        assert_eq!(chosen(200.0, 15, SMALL), None);
        assert_eq!(chosen(100.0, 15, LARGE), Some((10, SMALL)));
        assert_eq!(chosen(300.0, 15, SMALL), Some((10, LARGE)));
    }

    #[test]
    fn the_mode_is_kept_without_observations() {
        let mut advisor = Advisor::new(Duration::ZERO);
        let busy = measured(40.0, 10);
        let now = Mono::default();
        for unseen in [Measurements { deaths: 2, ..busy }, Measurements { size: None, ..busy }] {
            assert_eq!(advisor.observe(&unseen, Mode::Kademlia, now), None);
        }
        assert_eq!(advisor.observe(&busy, Mode::Kademlia, now), Some(SMALL));
    }

    #[test]
    fn an_unstable_recommendation_is_ignored() {
        let mut advisor = Advisor::new(10 * MINUTE);
        for minute in 0..120 {
            let session = if minute % 9 == 8 { 100 } else { 10 };
            let now = Mono::default().after(Duration::from_secs(60 * minute));
            let choice = advisor.observe(&measured(40.0, session), Mode::Kademlia, now);
            assert_eq!(choice, None, "minute {minute}");
        }
    }

    #[test]
    fn each_mode_has_exactly_one_text_form() {
        for mode in [
            Mode::Kademlia,
            Mode::Cluster(Bounds { split_above: 8 }),
            Mode::Cluster(Bounds { split_above: 256 }),
        ] {
            assert_eq!(Mode::from_setting(&mode.setting()), Some(mode));
        }
        for text in [
            "",
            "kademlia",
            "/homing/dht/",
            "/homing/dht/chord",
            "/homing/dht/kademlia/",
            "/homing/dht/cluster",
            "/homing/dht/cluster/",
            "/homing/dht/cluster/7",
            "/homing/dht/cluster/257",
            "/homing/dht/cluster/064",
            "/homing/dht/cluster/+64",
            "/homing/dht/cluster/64/65",
            "/ipfs/bafkqaaa",
        ] {
            assert_eq!(Mode::from_setting(text), None, "{text}");
        }
    }
}
