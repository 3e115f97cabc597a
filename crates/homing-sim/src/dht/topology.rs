//! Models latency, regions, NATs, packet loss and uplinks.
//!
//! Traffic between two symmetric NATs is relayed; all other hole punching is assumed to succeed. As
//! with `dht.server = auto`, nodes behind a NAT serve only if fewer than k are public.

use std::time::Duration;

use homing_types::Mono;
use serde::{Deserialize, Serialize};

use crate::span::Span;
use crate::world::Random;

/// Median distance between two random points in the unit square.
const MEDIAN_DISTANCE: f64 = 0.512;
/// Round-trip time between nodes at the same point.
const RTT_FLOOR_MS: f64 = 2.0;

/// The latency model for a world without regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Latency {
    /// All pairs have the same round-trip time.
    #[default]
    Constant,
    /// Nodes are points in a square, scaled to the configured median round-trip time.
    Plane,
}

/// A geographic region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Region {
    /// The name used in routes.
    pub name: String,
    /// The relative share of agents in this region.
    pub share: f64,
    /// The round-trip time within the region.
    pub rtt: Span,
}

/// The latency between two regions, in both directions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The first region.
    pub from: String,
    /// The second region.
    pub to: String,
    /// The round-trip time.
    pub rtt: Span,
}

impl Route {
    /// Returns whether the route connects the two regions.
    #[must_use]
    pub fn joins(&self, a: &str, b: &str) -> bool {
        (self.from == a && self.to == b) || (self.from == b && self.to == a)
    }

    /// Returns the first route that connects the same regions as an earlier one.
    pub fn repeated(routes: &[Self]) -> Option<&Self> {
        let repeats =
            |(i, r): &(usize, &Self)| routes[..*i].iter().any(|e| e.joins(&r.from, &r.to));
        routes.iter().enumerate().find(repeats).map(|(_, route)| route)
    }
}

/// The relative shares of each NAT type.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NatMix {
    /// Agents with a public address.
    pub public: f64,
    /// Agents behind a NAT that allows hole punching.
    pub mapped: f64,
    /// Agents behind a symmetric NAT.
    pub symmetric: f64,
}

impl Default for NatMix {
    fn default() -> Self {
        Self { public: 1.0, mapped: 0.0, symmetric: 0.0 }
    }
}

impl NatMix {
    pub(crate) fn is_valid(&self) -> bool {
        let all = [self.public, self.mapped, self.symmetric];
        all.iter().all(|s| s.is_finite() && *s >= 0.0) && self.sum() > 0.0
    }

    fn sum(&self) -> f64 {
        self.public + self.mapped + self.symmetric
    }

    pub(crate) fn public_share(&self) -> f64 {
        self.public / self.sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nat {
    Public,
    Mapped,
    Symmetric,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    region: usize,
    point: [f32; 2],
    pub(crate) nat: Nat,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Topology {
    pub(crate) latency: Latency,
    pub(crate) rtt_ms: f64,
    pub(crate) region_shares: Vec<f64>,
    /// Round-trip time for each pair of regions. If present, it overrides `latency`.
    pub(crate) region_rtt_ms: Vec<Vec<f64>>,
    pub(crate) nat: NatMix,
    pub(crate) relay_rtt_ms: f64,
    pub(crate) loss: f64,
}

impl Topology {
    /// Picks a random location for a new node.
    pub(crate) fn locate(&self, rng: &mut Random) -> Location {
        let nat_shares = [self.nat.public, self.nat.mapped, self.nat.symmetric];
        Location {
            region: rng.weighted_index(&self.region_shares),
            nat: [Nat::Public, Nat::Mapped, Nat::Symmetric][rng.weighted_index(&nat_shares)],
            point: [rng.unit() as f32, rng.unit() as f32],
        }
    }

    /// Returns a message's one-way delay with ±5 % jitter, or `None` if it is lost.
    pub(crate) fn delay(&self, a: Location, b: Location, rng: &mut Random) -> Option<Duration> {
        if self.loss > 0.0 && rng.unit() < self.loss {
            return None;
        }
        let mut rtt_ms = match (self.region_rtt_ms.get(a.region), self.latency) {
            (Some(row), _) => row[b.region],
            (None, Latency::Constant) => self.rtt_ms,
            (None, Latency::Plane) => {
                let [dx, dy] = [0, 1].map(|axis| f64::from(a.point[axis] - b.point[axis]));
                let distance = (dx * dx + dy * dy).sqrt() / MEDIAN_DISTANCE;
                RTT_FLOOR_MS + (self.rtt_ms - RTT_FLOOR_MS) * distance
            }
        };
        if a.nat == Nat::Symmetric && b.nat == Nat::Symmetric {
            rtt_ms += self.relay_rtt_ms;
        }
        let jitter = 0.05 * (2.0 * rng.unit() - 1.0);
        Some(Duration::from_secs_f64(rtt_ms / 2_000.0 * (1.0 + jitter)))
    }
}

/// A rate-limited uplink with a bounded queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uplink {
    /// Capacity in bytes per second.
    pub(crate) rate: f64,
    pub(crate) queue: Duration,
}

impl Uplink {
    /// Returns when a message finishes sending, or `None` if the queue is full.
    pub(crate) fn departure(&self, bytes: u64, idle_at: Mono, now: Mono) -> Option<Mono> {
        let transmission = Duration::from_secs_f64(bytes as f64 / self.rate);
        (idle_at.since(now) <= self.queue).then(|| idle_at.max(now).after(transmission))
    }
}
