//! Adapts BBR to interactive traffic and switches to CUBIC on low-latency paths.
//!
//! **Interactive traffic.** `noq` 1.4.0 loses the app-limited flag on every second batch of
//! acknowledgements, mistakes a trickle of messages for the path's bandwidth, and paces by it.
//! There are two workarounds:
//!
//! * While the sender is app-limited, the end of a batch is reported twice, which restores the
//!   flag.
//! * The pacing rate never drops below one initial window per round trip (RFC 9002 §7.2, §7.7). The
//!   congestion window is unchanged.
//!
//! **Low-latency paths.** Within a host or rack, scheduler delays exceed the round trip and distort
//! BBR's model, and losses are cheap to repair. A path starts with BBR and switches to CUBIC after
//! a round trip of at most [`NEAR`]. It returns to BBR for good if round trips stay above
//! [`QUEUED`], which means a long queue or a changed route.
//!
//! A peer can fake a short round trip with optimistic acknowledgements, but only gains CUBIC on its
//! own path.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use noq::congestion::{Bbr3Config, Controller, ControllerFactory, ControllerMetrics, CubicConfig};
use noq_proto::RttEstimator;

/// A path whose shortest round trip is at most this is near.
const NEAR: Duration = Duration::from_millis(1);
/// A near path whose smoothed round trip stays longer than this has a queue.
const QUEUED: Duration = Duration::from_millis(25);
/// The consecutive slow batches required. One outlier decays sooner (RFC 9002 §5.3).
const QUEUED_BATCHES: u8 = 32;

/// The controller that a path is using.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// BBR, until a round trip within [`NEAR`] is seen.
    Far,
    /// CUBIC, until a queue builds up.
    Near {
        /// Batches of acknowledgements in a row with a smoothed round trip above [`QUEUED`].
        queued: u8,
    },
    /// BBR permanently, because of a queue or the configuration.
    Settled,
}

impl Stage {
    const NEAR: Self = Self::Near { queued: 0 };

    /// Returns the stage after another batch of acknowledgements.
    fn after(self, RoundTrips { shortest, smoothed }: RoundTrips) -> Self {
        match self {
            Self::Far if shortest <= NEAR => Self::NEAR,
            Self::Near { .. } if smoothed <= QUEUED => Self::NEAR,
            Self::Near { queued } if queued + 1 == QUEUED_BATCHES => Self::Settled,
            Self::Near { queued } => Self::Near { queued: queued + 1 },
            Self::Far | Self::Settled => self,
        }
    }

    fn by_cubic(self) -> bool {
        matches!(self, Self::Near { .. })
    }
}

/// Makes a controller for each path.
#[derive(Clone)]
pub(crate) struct SteeredConfig {
    begin: Stage,
    bbr: Arc<Bbr3Config>,
    cubic: Arc<CubicConfig>,
    /// The bytes that may be sent in each round trip, whatever the inner controller says.
    window_min: u64,
}

impl SteeredConfig {
    /// Uses BBR on long-distance paths and CUBIC on short ones.
    pub(crate) fn by_distance() -> Self {
        Self { begin: Stage::Far, bbr: Arc::default(), cubic: Arc::default(), window_min: 0 }
    }

    /// Uses BBR on every path.
    pub(crate) fn everywhere() -> Self {
        Self { begin: Stage::Settled, ..Self::by_distance() }
    }

    pub(crate) fn with_window_min(self, window_min: u64) -> Self {
        Self { window_min, ..self }
    }

    fn inner(&self, stage: Stage, now: Instant, mtu: u16) -> Box<dyn Controller> {
        if stage.by_cubic() {
            self.cubic.clone().build(now, mtu)
        } else {
            self.bbr.clone().build(now, mtu)
        }
    }
}

impl ControllerFactory for SteeredConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let inner = self.inner(self.begin, now, mtu);
        let (stage, config) = (self.begin, (*self).clone());
        Box::new(PathController { inner, config, stage, mtu, handed_over: None, rtt: None })
    }
}

/// Round trips of a path.
#[derive(Clone, Copy)]
struct RoundTrips {
    shortest: Duration,
    smoothed: Duration,
}

/// The congestion controller of one path.
struct PathController {
    inner: Box<dyn Controller>,
    config: SteeredConfig,
    stage: Stage,
    mtu: u16,
    /// When the inner controller took over from another.
    handed_over: Option<Instant>,
    /// The round-trip times as of the last acknowledgement.
    rtt: Option<RoundTrips>,
}

impl PathController {
    /// Starts a fresh controller, which converges within a few round trips.
    fn switch_to(&mut self, stage: Stage, now: Instant) {
        if stage.by_cubic() != self.stage.by_cubic() {
            self.inner = self.config.inner(stage, now, self.mtu);
            self.handed_over = Some(now);
        }
        self.stage = stage;
    }

    /// Returns the minimum pacing rate in bytes per second.
    fn slowest_pace(&self) -> u64 {
        let Some(rtt) = self.rtt else { return 0 };
        let nanos = rtt.smoothed.as_nanos().max(1);
        let window = self.inner.initial_window().max(self.config.window_min);
        let rate = u128::from(window) * 1_000_000_000 / nanos;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

impl fmt::Debug for PathController {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = out.debug_struct("Steered");
        out.field("inner", &self.inner).field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl Controller for PathController {
    fn on_sent(&mut self, now: Instant, bytes: u64, largest: u64) {
        self.inner.on_sent(now, bytes, largest);
    }

    fn on_packet_sent(&mut self, now: Instant, bytes: u16, number: u64) {
        self.inner.on_packet_sent(now, bytes, number);
    }

    fn on_cwnd_limited(&mut self) {
        self.inner.on_cwnd_limited();
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        number: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.rtt = Some(RoundTrips { shortest: rtt.min(), smoothed: rtt.get() });
        self.inner.on_ack(now, sent, bytes, number, app_limited, rtt);
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest: Option<u64>,
    ) {
        if let Some(rtt) = self.rtt {
            self.switch_to(self.stage.after(rtt), now);
        }
        for _ in 0..=u8::from(app_limited) {
            self.inner.on_end_acks(now, in_flight, app_limited, largest);
        }
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        persistent: bool,
        ecn: bool,
        lost_bytes: u64,
        largest_lost: u64,
    ) {
        // Ignore losses caused by the previous controller.
        if !persistent && self.handed_over.is_some_and(|since| sent <= since) {
            return;
        }
        self.inner.on_congestion_event(now, sent, persistent, ecn, lost_bytes, largest_lost);
    }

    fn on_packet_lost(&mut self, bytes: u16, number: u64, now: Instant) {
        self.inner.on_packet_lost(bytes, number, now);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.inner.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.inner.on_mtu_update(mtu);
    }

    fn on_ack_frequency_update(&mut self, threshold: u64, max_ack_delay: Duration) {
        self.inner.on_ack_frequency_update(threshold, max_ack_delay);
    }

    fn window(&self) -> u64 {
        self.inner.window().max(self.config.window_min)
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics.pacing_rate = metrics.pacing_rate.map(|rate| rate.max(self.slowest_pace()));
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let (inner, config) = (self.inner.clone_box(), self.config.clone());
        Box::new(Self { inner, config, ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use noq::congestion::{Bbr3, Cubic};

    use super::*;

    /// A test controller that paces at one byte per second and counts calls.
    #[derive(Clone, Debug, Default)]
    struct SlowController {
        batches: u32,
    }

    impl Controller for SlowController {
        fn on_end_acks(&mut self, _: Instant, _: u64, _: bool, _: Option<u64>) {
            self.batches += 1;
        }
        fn on_congestion_event(
            &mut self,
            _: Instant,
            _: Instant,
            _: bool,
            _: bool,
            _: u64,
            _: u64,
        ) {
        }
        fn on_mtu_update(&mut self, _: u16) {}
        fn window(&self) -> u64 {
            2_400
        }
        fn metrics(&self) -> ControllerMetrics {
            let mut metrics = ControllerMetrics::default();
            (metrics.congestion_window, metrics.pacing_rate) = (self.window(), Some(1));
            metrics
        }
        fn clone_box(&self) -> Box<dyn Controller> {
            Box::new(self.clone())
        }
        fn initial_window(&self) -> u64 {
            12_000
        }
        fn into_any(self: Box<Self>) -> Box<dyn Any> {
            self
        }
    }

    fn steered(inner: Box<dyn Controller>) -> PathController {
        let config = SteeredConfig::everywhere();
        PathController {
            inner,
            config,
            stage: Stage::Settled,
            mtu: 1_200,
            handed_over: None,
            rtt: None,
        }
    }

    #[test]
    fn an_initial_window_per_round_trip_is_never_held_back() {
        let mut one = steered(Box::new(SlowController::default()));
        assert_eq!(one.metrics().pacing_rate, Some(1), "nothing is known yet");
        let trip = Duration::from_millis(50);
        one.rtt = Some(RoundTrips { shortest: trip, smoothed: trip });
        assert_eq!(one.metrics().pacing_rate, Some(240_000));
        assert_eq!(one.clone_box().metrics().pacing_rate, Some(240_000));
        assert_eq!(one.metrics().congestion_window, 2_400);
    }

    #[test]
    fn a_least_window_holds_for_the_pace_too() {
        let mut one = steered(Box::new(SlowController::default()));
        one.config.window_min = 100_000;
        let trip = Duration::from_secs(2);
        one.rtt = Some(RoundTrips { shortest: NEAR, smoothed: trip });
        assert_eq!((one.window(), one.metrics().pacing_rate), (100_000, Some(50_000)));
    }

    #[test]
    fn an_app_limited_batch_is_reported_twice() {
        let mut one = steered(Box::new(SlowController::default()));
        for (limited, batches) in [(false, 1), (true, 3), (false, 4)] {
            one.on_end_acks(Instant::now(), 0, limited, Some(7));
            let inner = one.inner.clone_box().into_any();
            assert_eq!(inner.downcast::<SlowController>().unwrap().batches, batches);
        }
    }

    #[test]
    fn a_path_is_near_once_and_settled_for_good() {
        let after = |stage: Stage, shortest, smoothed| {
            let (shortest, smoothed) =
                (Duration::from_micros(shortest), Duration::from_micros(smoothed));
            stage.after(RoundTrips { shortest, smoothed })
        };
        assert_eq!(after(Stage::Far, 1_001, 1_001), Stage::Far);
        assert_eq!(after(Stage::Far, 1_000, 40_000), Stage::NEAR);
        let mut stage = Stage::NEAR;
        for queued in 1..QUEUED_BATCHES {
            stage = after(stage, 100, 25_001);
            assert_eq!(stage, Stage::Near { queued });
        }
        assert_eq!(after(stage, 100, 25_000), Stage::NEAR, "counted in a row");
        assert_eq!(after(stage, 100, 25_001), Stage::Settled);
        assert_eq!(after(Stage::Settled, 100, 100), Stage::Settled);
    }

    #[test]
    fn near_paths_use_cubic_and_others_bbr() {
        let mut one = steered(Box::new(SlowController::default()));
        let is = |one: &PathController| {
            let inner = || one.inner.clone_box().into_any();
            (inner().is::<Bbr3>(), inner().is::<Cubic>())
        };
        one.switch_to(Stage::NEAR, Instant::now());
        assert_eq!(is(&one), (false, true));
        one.switch_to(Stage::Settled, Instant::now());
        assert_eq!(is(&one), (true, false));
    }

    #[test]
    fn a_controller_does_not_answer_for_what_another_sent() {
        let mut one = steered(Box::new(SlowController::default()));
        let (before, then) = (Instant::now(), Instant::now() + Duration::from_millis(1));
        one.switch_to(Stage::NEAR, then);
        let window = one.window();
        one.on_congestion_event(then, before, false, false, 1_200, 1);
        assert_eq!(one.window(), window);
        let after = then + Duration::from_millis(1);
        one.on_congestion_event(after, after, false, false, 1_200, 2);
        assert!(one.window() < window);
    }
}
