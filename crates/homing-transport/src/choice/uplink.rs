//! Judges a connection to a relay by its traffic, and decides how the next one is made.
//!
//! TCP hides loss, so large packets are followed by a ping on the same connection. Its answer waits
//! behind the traffic of both directions: it is late on a throttled path, and never comes on one
//! that is one-way or loses full packets.

#[cfg(test)]
mod tests;

use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

use crate::limits::{PROBE_TIMEOUT, UPLINK_CONNECT_TIMEOUT};

/// The size from which a packet is followed by a ping. Those of an idle link are smaller.
pub(crate) const LARGE_PACKET_BYTES: usize = 400;
/// The answers that show a relay's distance. The first is late if a whole fleet is reconnecting.
const DISTANCE_PONGS: u8 = 4;
/// The shortest time between such pings.
const PING_PERIOD: Duration = Duration::from_millis(400);
/// How long a ping may go unanswered although other frames arrive.
const ONE_WAY_AFTER: Duration = Duration::from_secs(10);
/// The delay, beyond the fastest answer and half of it again, from which an answer is late.
const LATE: Duration = Duration::from_millis(50);
/// The time over which delay and rate are measured.
const SPAN: Duration = Duration::from_secs(2);
/// The bytes in a span that count as throttled. Fewer explain no delay, and 12 Mbit/s are enough.
const THROTTLED_BYTES: std::ops::Range<usize> = 32_000..3_000_000;
/// How long a relay that has lost to another is avoided and not judged again. It doubles each time,
/// because the traffic may have no other way.
const RESPITE: Backoff = Backoff::from_secs(10, 600);
/// How long a handshake may take before full segments are suspected.
const FULL_HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(2_500);

/// What to do about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing, until this time or the next event.
    Wait(Option<Mono>),
    Ping,
    /// Race it against a new connection with small segments.
    Stalled,
    /// Give way to another relay, if one answers a ping within this time.
    Throttled(Duration),
}

/// The recent history of an uplink.
#[derive(Debug, Default)]
pub(crate) struct Judge {
    heard: Mono,
    /// When the next ping may be sent, and whether there is a reason for it.
    next_ping: Mono,
    needs_ping: bool,
    /// When the ping was sent that has no answer yet.
    pinged: Option<Mono>,
    rtt: Option<Duration>,
    rtt_min: Option<Duration>,
    pongs: u8,
    span: Option<Span>,
    respite: Duration,
    respite_ends: Mono,
}

#[derive(Debug, Default)]
struct Span {
    began: Mono,
    bytes: usize,
    prompt_answers: u32,
    late_answers: u32,
    /// The sum of the late answers' round trips.
    delay: Duration,
}

impl Judge {
    /// Starts over with a new connection.
    pub(crate) fn on_connected(&mut self, now: Mono) {
        self.heard = now;
        self.pinged = None;
        self.rtt_min = None;
        self.pongs = 0;
        self.span = None;
        self.ask(now);
    }

    /// Has the relay pinged by a given time, unless a ping is on its way.
    pub(crate) fn ask(&mut self, by: Mono) {
        if self.pinged.is_none() {
            self.next_ping = if self.needs_ping { self.next_ping.min(by) } else { by };
            self.needs_ping = true;
        }
    }

    /// Notes a packet in either direction, and returns whether to poll again.
    pub(crate) fn on_packet(&mut self, now: Mono, bytes: usize) -> bool {
        if bytes < LARGE_PACKET_BYTES {
            return false;
        }
        let span = self.span.get_or_insert(Span { began: now, ..Span::default() });
        span.bytes = span.bytes.saturating_add(bytes);
        !std::mem::replace(&mut self.needs_ping, true)
    }

    pub(crate) fn on_frame(&mut self, now: Mono) {
        self.heard = now;
    }

    pub(crate) fn on_pong(&mut self, now: Mono) {
        let Some(rtt) = self.pinged.take().map(|sent| now.since(sent)) else { return };
        self.rtt = Some(rtt);
        self.rtt_min = Some(self.rtt_min.map_or(rtt, |min| min.min(rtt)));
        self.pongs = self.pongs.saturating_add(1);
        self.count(rtt);
    }

    /// Notes that the connection has given way to another relay.
    pub(crate) fn on_outrun(&mut self, now: Mono) {
        let is_repeated = now.since(self.respite_ends) < RESPITE.max;
        self.respite = if is_repeated { RESPITE.after(self.respite) } else { RESPITE.first };
        self.respite_ends = now.after(self.respite);
    }

    pub(crate) fn poll(&mut self, now: Mono) -> Verdict {
        if self.is_stalled(now) {
            return Verdict::Stalled;
        }
        if let Some(delay) = self.end_span(now) {
            return Verdict::Throttled(delay.min(PROBE_TIMEOUT) / 2);
        }
        if self.pinged.is_some() {
            let span_ends = self.span.as_ref().map(|span| span.began.after(SPAN));
            return Verdict::Wait(self.stalls_at().into_iter().chain(span_ends).min());
        }
        if !self.needs_ping || now < self.next_ping {
            return Verdict::Wait(self.needs_ping.then_some(self.next_ping));
        }
        self.needs_ping = false;
        self.pinged = Some(now);
        self.next_ping = now.after(PING_PERIOD);
        Verdict::Ping
    }

    /// Returns whether the relay has lately lost to another.
    pub(crate) fn is_avoided(&self, now: Mono) -> bool {
        now < self.respite_ends
    }

    pub(crate) fn is_stalled(&self, now: Mono) -> bool {
        self.stalls_at().is_some_and(|at| now >= at)
    }

    /// Returns whether the relay has answered every ping, and the last one within `time`.
    pub(crate) fn answers_within(&self, time: Duration) -> bool {
        self.pinged.is_none() && self.rtt.is_some_and(|rtt| rtt <= time)
    }

    pub(crate) fn silence(&self, now: Mono) -> Duration {
        now.since(self.heard)
    }

    /// Returns for how long a ping has been unanswered.
    pub(crate) fn wait(&self, now: Mono) -> Duration {
        self.pinged.map_or(Duration::ZERO, |sent| now.since(sent))
    }

    pub(crate) fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    pub(crate) fn rtt_min(&self) -> Option<Duration> {
        self.rtt_min
    }

    /// Returns whether enough pings were answered to rely on the shortest round trip.
    pub(crate) fn knows_distance(&self) -> bool {
        self.pongs >= DISTANCE_PONGS
    }

    fn stalls_at(&self) -> Option<Mono> {
        let pinged = self.pinged?;
        // A busy relay is not helped by new handshakes.
        let slow = self.rtt.unwrap_or_default() * 3;
        let patience = slow.clamp(PROBE_TIMEOUT, UPLINK_CONNECT_TIMEOUT);
        Some(pinged.max(self.heard).after(patience).min(pinged.after(ONE_WAY_AFTER + slow)))
    }

    fn is_late(&self, rtt: Duration) -> bool {
        rtt >= self.rtt_min.unwrap_or_default() * 3 / 2 + LATE
    }

    fn count(&mut self, rtt: Duration) {
        let is_late = self.is_late(rtt);
        let Some(span) = &mut self.span else { return };
        if is_late {
            span.late_answers += 1;
            span.delay += rtt;
        } else {
            span.prompt_answers += 1;
        }
    }

    /// Ends a span that is due, and returns its usual delay if it shows throttling.
    fn end_span(&mut self, now: Mono) -> Option<Duration> {
        let length = now.since(self.span.as_ref()?.began);
        if length < SPAN {
            return None;
        }
        let wait = self.wait(now);
        if self.is_late(wait) {
            self.count(wait);
        }
        let span = self.span.take()?;
        let is_mostly_late = span.late_answers >= span.prompt_answers.max(3);
        // A longer span has ended in a rest.
        let is_current = length < SPAN + 2 * PING_PERIOD && !self.is_avoided(now);
        let is_delayed = is_mostly_late || span.delay >= SPAN / 2;
        (is_current && is_delayed && THROTTLED_BYTES.contains(&span.bytes))
            .then(|| span.delay / span.late_answers)
    }
}

/// The size of a connection's TCP segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Segments {
    Full,
    /// Fits several nested tunnels, and costs 2% more than full segments.
    Small,
    /// Fits every path (RFC 9293 §3.7.1).
    Smallest,
}

impl Segments {
    pub(crate) fn bytes(self) -> Option<u32> {
        match self {
            Self::Full => None,
            Self::Small => Some(900),
            Self::Smallest => Some(536),
        }
    }

    /// Returns the size to try after a handshake has stalled.
    pub(crate) fn next(self) -> Self {
        if self == Self::Small { Self::Smallest } else { Self::Small }
    }

    /// Returns the time allowed for a handshake, given how long TCP took to connect.
    pub(crate) fn handshake_timeout(self, rtt: Duration) -> Duration {
        let base = if self == Self::Full { FULL_HANDSHAKE_TIMEOUT } else { UPLINK_CONNECT_TIMEOUT };
        base + rtt * 4
    }
}
