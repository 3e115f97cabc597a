//! Simulates QUIC connections as reliable, ordered message streams.
//!
//! Packet loss (Gilbert–Elliott) appears as retransmission delay. Without a path, frames queue
//! silently until the idle timeout.

use std::collections::VecDeque;
use std::time::Duration;

use homing_core::io::{DialId, Door, LinkId};
use homing_types::{InstanceId, Mono};

use super::run::RunIx;
use crate::world::Random;

/// How long a connection survives without a path, matching iroh's default.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The index of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkIx(pub usize);

/// One end of a link.
#[derive(Clone, Copy, Debug)]
pub struct End {
    /// The run at this end.
    pub run: RunIx,
    /// The link's ID within that run.
    pub id: LinkId,
    /// The local endpoint in use.
    pub door: Door,
    /// The key of that endpoint.
    pub endpoint: InstanceId,
    /// The connection attempt that created the link.
    pub dial: Option<DialId>,
    /// Whether the run considers the link open.
    pub open: bool,
}

/// The paths available to a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// The relay that both ends use.
    pub relay: Option<RelayIx>,
    /// Whether UDP packets pass directly between the two ends.
    pub direct: bool,
}

/// The index of a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelayIx(pub usize);

/// A unit of data on a link.
#[derive(Clone, Debug)]
pub enum Frame {
    /// An encoded message.
    Message(Vec<u8>),
    /// The sender closes the connection.
    Close,
}

/// One direction of a link.
#[derive(Debug, Default)]
pub struct Lane {
    /// Queued frames with their earliest arrival times.
    pub frames: VecDeque<(Mono, Frame)>,
    last_due: Mono,
    losing: bool,
}

/// A connection between two runs.
#[derive(Debug)]
pub struct Link {
    /// The dialling end, then the accepting end.
    pub ends: [End; 2],
    /// The paths available to a link.
    pub paths: Paths,
    /// When the link lost its last path.
    pub broken_since: Option<Mono>,
    /// Frames in flight, indexed by sender.
    pub lanes: [Lane; 2],
}

/// A two-state packet loss model, with probabilities in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loss {
    /// Probability per message of entering the bad state.
    pub worsens: u32,
    /// Probability per message of leaving the bad state.
    pub recovers: u32,
    /// Loss rate in the good state.
    pub good: u32,
    /// Loss rate in the bad state.
    pub bad: u32,
}

impl Loss {
    /// No packet loss.
    pub const NONE: Loss = Loss { worsens: 0, recovers: 1_000, good: 0, bad: 0 };
    /// A congested path: 1 % loss, without bursts.
    pub const STEADY: Loss = Loss { worsens: 0, recovers: 1_000, good: 10, bad: 0 };
    /// A poor wireless link: 1 % loss, with bursts of 40 % lasting about twenty packets.
    pub const WIRELESS: Loss = Loss { worsens: 10, recovers: 50, good: 10, bad: 400 };
}

impl Lane {
    /// Creates a lane whose first frame arrives after `opened`.
    pub(crate) fn opened(opened: Mono) -> Self {
        Self { frames: VecDeque::new(), last_due: opened, losing: false }
    }

    /// Queues a frame and returns when it arrives: never before the frame ahead of it.
    pub(crate) fn push(
        &mut self,
        now: Mono,
        one_way: Duration,
        loss: Loss,
        rng: &mut Random,
        frame: Frame,
    ) -> Mono {
        let due = self.arrival(now, one_way, loss, rng);
        self.frames.push_back((due, frame));
        due
    }

    /// Returns when something that is sent now arrives.
    pub(super) fn arrival(
        &mut self,
        now: Mono,
        one_way: Duration,
        loss: Loss,
        rng: &mut Random,
    ) -> Mono {
        let jitter = Duration::from_micros(rng.below(one_way.as_micros() as u64 / 8 + 50));
        let delay = one_way + jitter + self.retransmissions(one_way, loss, rng);
        let due = now.after(delay).max(Mono(self.last_due.0 + 1));
        self.last_due = due;
        due
    }

    /// Samples the retransmission delay, with doubling probe timeouts (RFC 9002 §6.2).
    fn retransmissions(&mut self, one_way: Duration, loss: Loss, rng: &mut Random) -> Duration {
        if loss.good == 0 && loss.bad == 0 {
            return Duration::ZERO;
        }
        let flips = if self.losing { loss.recovers } else { loss.worsens };
        self.losing ^= rng.chance(flips);
        let lost = if self.losing { loss.bad } else { loss.good };
        let mut timeout = one_way * 3 + Duration::from_millis(25);
        let mut delay = Duration::ZERO;
        while rng.chance(lost) && delay < Duration::from_secs(2) {
            delay += timeout;
            timeout *= 2;
        }
        delay
    }
}

impl Link {
    /// Returns the index of the end that belongs to `run`.
    pub(crate) fn side_of(&self, run: RunIx) -> usize {
        usize::from(self.ends[0].run != run)
    }

    /// Returns the end opposite `run`.
    pub(crate) fn far_end(&self, run: RunIx) -> &End {
        &self.ends[1 - self.side_of(run)]
    }

    pub(super) fn runs(&self) -> [RunIx; 2] {
        self.ends.map(|end| end.run)
    }

    /// Returns whether either end is still open.
    pub(crate) fn alive(&self) -> bool {
        self.ends.iter().any(|end| end.open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_order_whatever_is_lost() {
        let mut rng = Random::new(1);
        let mut lane = Lane::opened(Mono(0));
        let ms = Duration::from_millis(30);
        let due: Vec<_> = (0..500)
            .map(|i| {
                let now = Mono(i * 1_000);
                lane.push(now, ms, Loss::WIRELESS, &mut rng, Frame::Message(vec![]))
            })
            .collect();
        assert!(due.windows(2).all(|pair| pair[0] < pair[1]));
        let late = due.iter().zip(0..).filter(|(due, i)| due.since(Mono(i * 1_000)) > ms * 2);
        assert!(late.count() > 10, "a lossy lane is sometimes slow");
    }
}
