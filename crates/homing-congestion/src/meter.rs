//! Measures what a path delivers, from the reports that QUIC makes to its congestion controller.
//!
//! A meter rings when its path needs a look, so nobody has to poll a path that is idle or healthy.

use std::any::Any;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use noq::congestion::{Controller, ControllerFactory, ControllerMetrics};
use noq_proto::RttEstimator;
use parking_lot::Mutex;

use crate::full_packets::FullPackets;
use crate::full_window::FullWindow;
use crate::last_packets::LastPackets;

/// How long a path may be busy before its meter rings.
const BUSY_MAX: Duration = Duration::from_millis(150);
/// The same for silence, with a round trip on top. A peer may hold an acknowledgement for 25 ms.
const SILENCE_MAX: Duration = Duration::from_millis(40);
/// The pause after which a packet on a silent path is a retry, which cannot congest anything.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The room that one packet needs in a window.
const PACKET_BYTES: u64 = 1_500;

/// What a path has done since its meter was last read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The bytes that were acknowledged.
    pub delivered: u64,
    /// The bytes that were declared lost, without probes of the packet size.
    pub lost: u64,
    /// For how long there was more to send than the path took.
    pub busy: Duration,
    /// The time between the first and the last packet since the latest acknowledgement. QUIC
    /// repeats an unanswered packet, so this grows on a dead path even if nothing new is written.
    pub unanswered: Duration,
    /// For how long nothing has been acknowledged, if the window is full. QUIC then repeats nothing
    /// until its timeout, which can take seconds on a new path.
    pub stuck: Duration,
    /// Whether the latest full packets were lost although a smaller one passed, and more are waiting
    /// for an answer.
    pub loses_full_packets: bool,
}

/// The measurements of one path.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<Mutex<Readings>>);

#[derive(Debug, Default)]
struct Readings {
    traffic: Traffic,
    full_packets: FullPackets,
    last_packets: LastPackets,
    full_window: FullWindow,
    is_being_left: bool,
    first_unanswered: Option<Instant>,
    busy_since: Option<Instant>,
    shortest_round_trip: Option<Duration>,
    round_trip: Duration,
    is_held: bool,
    /// What the window has on top until the next acknowledgement.
    probe_bytes: u64,
    /// The least window until then. A controller may shrink its own below what is in flight.
    window_min: u64,
    in_flight: u64,
    bell: Option<Waker>,
    /// Whether QUIC has dropped the controller that sent on the path.
    is_abandoned: bool,
    abandonment_bell: Option<Waker>,
}

impl Meter {
    /// Returns the meter of a controller that [`crate::Congestion`] has made.
    #[must_use]
    pub fn of(controller: Box<dyn Controller>) -> Option<Self> {
        Some(controller.into_any().downcast::<Metered>().ok()?.meter.clone())
    }

    /// Returns the traffic since the last call, and wakes `bell` once when the path is next silent,
    /// lossy or busy. A path has one reader.
    #[must_use]
    pub fn read(&self, now: Instant, bell: &Waker) -> Traffic {
        let mut readings = self.0.lock();
        readings.bell = Some(bell.clone());
        readings.traffic.loses_full_packets =
            readings.full_packets.are_lost() && readings.full_packets.are_in_flight();
        readings.traffic.stuck = readings.full_window.stuck_for(now);
        let unanswered = readings.traffic.unanswered;
        std::mem::replace(&mut readings.traffic, Traffic { unanswered, ..Traffic::default() })
    }

    /// Returns whether QUIC has stopped sending to the path's first address, and otherwise wakes
    /// `bell` when it does. It stops when the path closes, and when the peer's address changes.
    #[must_use]
    pub fn is_abandoned(&self, bell: &Waker) -> bool {
        let mut readings = self.0.lock();
        readings.abandonment_bell = Some(bell.clone());
        readings.is_abandoned
    }

    /// Returns for how long the path has waited for an acknowledgement, if a packet is in flight.
    #[must_use]
    pub fn silent_for(&self, now: Instant) -> Option<Duration> {
        let readings = self.0.lock();
        let since = readings.first_unanswered.or(readings.full_window.last_answer())?;
        (readings.in_flight > 0).then(|| now.saturating_duration_since(since))
    }

    /// Returns the shortest round trip, once a packet has been acknowledged.
    #[must_use]
    pub fn shortest_round_trip(&self) -> Option<Duration> {
        self.0.lock().shortest_round_trip
    }

    /// Returns the path's last packets that need an acknowledgement, unless nothing is in flight.
    #[must_use]
    pub fn take_last_packets(&self) -> Vec<Vec<u8>> {
        self.0.lock().last_packets.take()
    }

    /// While this is set, a path that loses its full packets sends only probes. Otherwise the oldest
    /// data would be lost again, just before the path closes and can no longer show that.
    /// [`Self::hold`] cannot prevent this, since the acknowledgement of any small packet ends it.
    pub fn set_being_left(&self, is_being_left: bool) {
        self.0.lock().is_being_left = is_being_left;
    }

    /// Keeps new data off the path until its next acknowledgement, if one is outstanding.
    ///
    /// Handing over the last packets would free that data too. But that takes another round trip
    /// through the relay and is tried only once, after which the data waits for three timeouts.
    pub fn hold(&self) {
        self.update(|readings| readings.is_held = readings.first_unanswered.is_some());
    }

    /// Makes room for one more packet on a silent path, unless it is held. QUIC's own probes pass a
    /// full window too, but they are 15 s apart after a minute.
    pub fn allow_probe(&self) {
        self.update(|readings| {
            if !readings.is_held {
                readings.probe_bytes += PACKET_BYTES;
                readings.window_min = readings.in_flight + PACKET_BYTES;
            }
        });
    }

    /// Returns whether the room that [`Self::allow_probe`] has made is still free.
    #[must_use]
    pub fn has_room_for_probe(&self) -> bool {
        let readings = self.0.lock();
        readings.window_min >= readings.in_flight + PACKET_BYTES
    }

    fn update(&self, change: impl FnOnce(&mut Readings)) {
        let mut readings = self.0.lock();
        change(&mut readings);
        let Traffic { lost, busy, unanswered, .. } = readings.traffic;
        let needs_look =
            lost > 0 || busy >= BUSY_MAX || unanswered >= SILENCE_MAX + readings.round_trip;
        if let Some(bell) = readings.bell.take_if(|_| needs_look) {
            bell.wake();
        }
    }
}

/// Returns the shortest round trip of a path, once a packet has been acknowledged.
#[must_use]
pub fn shortest_round_trip(controller: Box<dyn Controller>) -> Option<Duration> {
    Meter::of(controller)?.shortest_round_trip()
}

/// Gives each controller of another factory a meter.
pub(crate) struct MeteredConfig(pub(crate) Arc<dyn ControllerFactory + Send + Sync>);

impl ControllerFactory for MeteredConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let meter = Meter::default();
        meter.0.lock().full_packets = FullPackets::new(mtu);
        Box::new(Metered { inner: self.0.clone().build(now, mtu), meter, has_sent: false })
    }
}

#[derive(Debug)]
struct Metered {
    inner: Box<dyn Controller>,
    meter: Meter,
    /// Whether this is the path's own controller, and not a copy that was made to read it.
    has_sent: bool,
}

impl Drop for Metered {
    fn drop(&mut self) {
        if !self.has_sent {
            return;
        }
        let mut readings = self.meter.0.lock();
        readings.is_abandoned = true;
        if let Some(bell) = readings.abandonment_bell.take() {
            bell.wake();
        }
    }
}

impl Controller for Metered {
    fn on_packet_sent(&mut self, now: Instant, bytes: u16, number: u64) {
        self.has_sent = true;
        self.meter.update(|readings| {
            readings.full_packets.on_sent(bytes.into(), number);
            readings.last_packets.on_sent(bytes.into(), number);
            readings.full_window.on_sent(now);
            readings.in_flight += u64::from(bytes);
            let first = *readings.first_unanswered.get_or_insert(now);
            let unanswered = now.saturating_duration_since(first);
            // Ten vain challenges would fill a new path's window, and leave no room to answer the peer's.
            if unanswered >= readings.traffic.unanswered + RETRY_PAUSE && !readings.is_held {
                readings.probe_bytes += u64::from(bytes);
            }
            readings.traffic.unanswered = unanswered;
        });
        self.inner.on_packet_sent(now, bytes, number);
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
        self.meter.update(|readings| {
            readings.full_packets.on_delivered(bytes, number);
            readings.first_unanswered = None;
            readings.is_held = false;
            readings.probe_bytes = 0;
            readings.window_min = 0;
            readings.round_trip = rtt.get();
            readings.traffic.unanswered = Duration::ZERO;
            readings.traffic.delivered += bytes;
            readings.shortest_round_trip = Some(rtt.min());
            if let Some(since) = readings.busy_since.filter(|_| !app_limited) {
                readings.traffic.busy += now.saturating_duration_since(since);
            }
            readings.busy_since = (!app_limited).then_some(now);
        });
        self.inner.on_ack(now, sent, bytes, number, app_limited, rtt);
    }

    fn on_packet_lost(&mut self, bytes: u16, number: u64, now: Instant) {
        self.meter.update(|readings| {
            readings.full_packets.on_lost(bytes.into(), number);
            readings.traffic.lost += u64::from(bytes);
            readings.in_flight = readings.in_flight.saturating_sub(bytes.into());
        });
        self.inner.on_packet_lost(bytes, number, now);
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, largest: u64) {
        self.inner.on_sent(now, bytes, largest);
    }

    fn on_cwnd_limited(&mut self) {
        self.meter.0.lock().full_window.on_full();
        self.inner.on_cwnd_limited();
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest: Option<u64>,
    ) {
        self.meter.update(|readings| {
            readings.in_flight = in_flight;
            readings.full_window.on_answer(now, readings.round_trip, in_flight > 0);
            if in_flight == 0 {
                readings.last_packets.clear();
            }
        });
        self.inner.on_end_acks(now, in_flight, app_limited, largest);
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
        self.inner.on_congestion_event(now, sent, persistent, ecn, lost_bytes, largest_lost);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.inner.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.meter.0.lock().full_packets = FullPackets::new(mtu);
        self.inner.on_mtu_update(mtu);
    }

    fn on_ack_frequency_update(&mut self, threshold: u64, max_ack_delay: Duration) {
        self.inner.on_ack_frequency_update(threshold, max_ack_delay);
    }

    fn window(&self) -> u64 {
        let readings = self.meter.0.lock();
        if readings.is_being_left && readings.full_packets.are_lost() {
            return 0;
        }
        let window = if readings.is_held { PACKET_BYTES } else { self.inner.window() };
        window.saturating_add(readings.probe_bytes).max(readings.window_min)
    }

    fn metrics(&self) -> ControllerMetrics {
        self.inner.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { inner: self.inner.clone_box(), meter: self.meter.clone(), has_sent: false })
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
    use super::*;
    use crate::Congestion;

    #[test]
    fn a_probe_has_room_although_more_than_a_window_is_in_flight() {
        let now = Instant::now();
        let mut controller = Congestion::Auto.factory().build(now, 1_200);
        for number in 0..60 {
            controller.on_packet_sent(now, 1_200, number);
        }
        Meter::of(controller.clone_box()).unwrap().allow_probe();
        assert_eq!(controller.window() / 1_200, 61);
    }

    #[test]
    fn a_silent_path_takes_new_data_until_it_is_held() {
        let now = Instant::now();
        let mut controller = Congestion::Auto.factory().build(now, 1_200);
        let meter = Meter::of(controller.clone_box()).unwrap();
        controller.on_packet_sent(now, 1_200, 0);
        assert!(controller.window() >= 2 * 1_200);
        meter.hold();
        meter.allow_probe();
        assert!(controller.window() < 2 * 1_200);
    }

    #[test]
    fn a_path_that_is_being_left_takes_no_data_once_it_loses_full_packets() {
        let now = Instant::now();
        let mut controller = Congestion::Cubic.factory().build(now, 1_200);
        let meter = Meter::of(controller.clone_box()).unwrap();
        meter.set_being_left(true);
        for number in 1..=3 {
            assert!(controller.window() >= 1_200);
            controller.on_packet_lost(1_200, number, now);
        }
        assert_eq!(controller.window(), 0);
        meter.set_being_left(false);
        assert!(controller.window() >= 1_200);
    }

    #[test]
    fn a_path_is_silent_only_while_a_packet_is_in_flight() {
        let start = Instant::now();
        let mut controller = Congestion::Auto.factory().build(start, 1_200);
        let meter = Meter::of(controller.clone_box()).unwrap();
        let silence = || meter.silent_for(start + RETRY_PAUSE);
        assert_eq!(silence(), None);
        controller.on_end_acks(start, 1_200, true, None);
        assert_eq!(silence(), Some(RETRY_PAUSE), "an acknowledgement has left a packet in flight");
        controller.on_end_acks(start, 0, true, None);
        assert_eq!(silence(), None);
    }

    #[test]
    fn slow_retries_do_not_use_up_a_window_but_a_burst_does() {
        for (pause, has_room) in [(Duration::from_secs(2), true), (Duration::from_millis(1), false)]
        {
            let start = Instant::now();
            let mut controller = Congestion::Auto.factory().build(start, 1_200);
            for number in 0..60 {
                controller.on_packet_sent(start + pause * number, 1_200, number.into());
            }
            assert_eq!(controller.window() > 61 * 1_200, has_room);
        }
    }
}
