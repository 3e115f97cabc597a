//! Selects the congestion controller for QUIC connections.
//!
//! The choice only affects the sender. `docs/decisions/009-bbr3.md` explains the default, and
//! [`controller`] adapts BBR to interactive traffic and low-latency paths. A [`Meter`] says what
//! each path delivers.

mod controller;
mod full_packets;
mod full_window;
pub mod last_packets;
mod meter;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use noq::congestion::{ControllerFactory, CubicConfig, NewRenoConfig};

use controller::SteeredConfig;
use meter::MeteredConfig;
pub use meter::{Meter, Traffic, shortest_round_trip};

/// Room for a hundred introductions in each round trip, and half of the queue towards a relay.
const RELAYED_LINK_WINDOW_BYTES: u64 = 128 << 10;

/// A congestion controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Congestion {
    /// CUBIC on paths with a round trip of up to 1 ms, and BBRv3 elsewhere.
    #[default]
    Auto,
    /// BBRv3 (draft-ietf-ccwg-bbr), which models the path and tolerates random loss.
    Bbr3,
    /// CUBIC (RFC 9438), which treats every loss as congestion.
    Cubic,
    /// `NewReno` (RFC 9002 §7): the simplest.
    NewReno,
}

impl Congestion {
    /// Every available controller.
    pub const ALL: [Self; 4] = [Self::Auto, Self::Bbr3, Self::Cubic, Self::NewReno];

    /// Returns the name used in the configuration.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Bbr3 => "bbr3",
            Self::Cubic => "cubic",
            Self::NewReno => "newreno",
        }
    }

    /// Returns a factory that creates one controller per path.
    #[must_use]
    pub fn factory(self) -> Arc<dyn ControllerFactory + Send + Sync> {
        let inner: Arc<dyn ControllerFactory + Send + Sync> = match self {
            Self::Auto => Arc::new(SteeredConfig::by_distance()),
            Self::Bbr3 => Arc::new(SteeredConfig::everywhere()),
            Self::Cubic => Arc::new(CubicConfig::default()),
            Self::NewReno => Arc::new(NewRenoConfig::default()),
        };
        Arc::new(MeteredConfig(inner))
    }

    /// Returns the same for links whose packets a relay carries over TCP, which controls congestion
    /// itself. BBR would take their usual trickle for the bandwidth, and hold back the next burst.
    #[must_use]
    pub fn factory_for_relayed_links(self) -> Arc<dyn ControllerFactory + Send + Sync> {
        let steered = match self {
            Self::Auto => SteeredConfig::by_distance(),
            Self::Bbr3 => SteeredConfig::everywhere(),
            Self::Cubic | Self::NewReno => return self.factory(),
        };
        Arc::new(MeteredConfig(Arc::new(steered.with_window_min(RELAYED_LINK_WINDOW_BYTES))))
    }
}

impl fmt::Display for Congestion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.word())
    }
}

impl FromStr for Congestion {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|one| one.word() == word);
        found.ok_or_else(|| "expected auto, bbr3, cubic or newreno".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_controller_has_one_name() {
        for one in Congestion::ALL {
            assert_eq!(one.to_string().parse(), Ok(one));
        }
        assert!("bbr".parse::<Congestion>().unwrap_err().contains("bbr3"));
    }
}
