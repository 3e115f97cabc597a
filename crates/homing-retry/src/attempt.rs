//! The part of a call that waits for one peer, for as long as that shows signs of life.

use std::time::Duration;

use homing_types::{InstanceId, Mono};

use crate::first_bytes::FirstBytes;
use crate::limits::{
    ACCEPT_MIN, BREAKS_MAX, LATENESS_MAX, OVERLOAD_SILENCE_MAX, PAUSE, PERIOD_MAX, SILENCE_MAX,
    USEFUL_MIN,
};

/// Why a peer has not accepted a call yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    /// The call is queued, or there is evidence that the peer is alive.
    Busy,
    /// The peer has answered that it has no room.
    Full,
    /// The peer has had its chance to answer.
    Silent,
    /// The connection has ended before the answer, as it does when the peer has moved.
    Broken,
    /// The peer has answered that it is about to stop.
    Draining,
    /// The name, route or service does not exist, as between two instances of the peer.
    Missing,
    /// The caller itself reaches neither a relay nor a peer.
    CutOff,
    /// Waiting does not help, as after a denial.
    Final,
}

impl Setback {
    /// Returns whether a call can fail this way while its peer is being replaced.
    #[must_use]
    pub fn may_be_replacement(self) -> bool {
        matches!(self, Self::Silent | Self::Broken | Self::Draining | Self::Missing)
    }
}

/// The wait for one peer. It consists of periods, each of which must bring a sign of life.
#[derive(Clone, Debug)]
pub struct Attempt {
    began: Mono,
    period_ends: Mono,
    ends: Mono,
    last_progress: Mono,
    pause: Duration,
    breaks: u8,
    /// Whether another member could take the call.
    has_rivals: bool,
    pub(crate) first_bytes: Option<FirstBytes>,
    pub(crate) continues: bool,
    pub(crate) is_for_tag: bool,
    pub(crate) endpoint: Option<InstanceId>,
}

impl Attempt {
    pub(crate) fn new(now: Mono, period: Duration, ends: Mono, has_rivals: bool) -> Self {
        Self {
            began: now,
            period_ends: now.after(period).min(ends),
            ends,
            last_progress: now,
            pause: PAUSE.first,
            breaks: 0,
            has_rivals,
            first_bytes: None,
            continues: false,
            is_for_tag: false,
            endpoint: None,
        }
    }

    /// Returns whether the call can go on with another member of a tag, so that its host should not
    /// keep it waiting for a server that is down.
    #[must_use]
    pub fn is_for_tag(&self) -> bool {
        self.is_for_tag
    }

    /// Returns the bytes that may follow the header of this attempt's stream.
    #[must_use]
    pub fn first_bytes(&self) -> Option<&FirstBytes> {
        self.first_bytes.as_ref()
    }

    /// Returns whether the stream continues work, so that a draining host may accept it.
    #[must_use]
    pub fn continues(&self) -> bool {
        self.continues
    }

    /// Returns the endpoint of the instance that began that work, if it is known.
    #[must_use]
    pub fn endpoint(&self) -> Option<InstanceId> {
        self.endpoint
    }

    /// Returns how long to wait for an answer before reporting a setback.
    #[must_use]
    pub fn period(&self, now: Mono) -> Duration {
        self.period_ends.since(now)
    }

    /// Returns the time until the attempt ends in any case.
    #[must_use]
    pub fn left(&self, now: Mono) -> Duration {
        self.ends.since(now)
    }

    /// Notes that there is a link to the peer, which is now asked for a stream.
    pub fn on_linked(&mut self, now: Mono) {
        self.period_ends = self.period_ends.max(now.after(ACCEPT_MIN)).min(self.ends);
    }

    /// Returns the pause after which the attempt goes on, or `None` if it has failed.
    pub fn on_setback(&mut self, now: Mono, setback: Setback) -> Option<Duration> {
        // A call in trouble needs its repeats more than it needs one round trip less.
        if let Some(first) = &self.first_bytes {
            first.withhold();
        }
        match setback {
            Setback::Full if self.has_rivals => return None,
            Setback::Busy | Setback::Full => self.last_progress = now,
            Setback::Silent if now.since(self.period_ends) > LATENESS_MAX => {}
            Setback::Broken if self.breaks < BREAKS_MAX => {
                self.breaks += 1;
                // The period is not renewed, so that a dead peer is reported no later for this.
                if self.period(now) > USEFUL_MIN {
                    return Some(Duration::ZERO);
                }
            }
            Setback::Silent | Setback::Broken if self.excuses_silence(now) => {}
            _ => return None,
        }
        self.renew(now)
    }

    /// Under overload, signs of life are rare. The longer they have come, the longer the next may
    /// take. The first period does not count, since a peer that has just died can seem busy in it.
    fn excuses_silence(&self, now: Mono) -> bool {
        let overload = self.last_progress.since(self.began).saturating_sub(SILENCE_MAX);
        now.since(self.last_progress) < OVERLOAD_SILENCE_MAX.min(2 * overload)
    }

    fn renew(&mut self, now: Mono) -> Option<Duration> {
        let mut pause = Duration::ZERO;
        // An answer that came at once would come at once again.
        if self.period(now) > USEFUL_MIN {
            pause = self.pause;
            self.pause = PAUSE.after(pause);
        }
        let resumes = now.after(pause);
        // Each period ends with questions, which a waiting crowd would add to the load.
        let period = (self.last_progress.since(self.began) / 2).clamp(SILENCE_MAX, PERIOD_MAX);
        self.period_ends = self.period_ends.max(resumes.after(period)).min(self.ends);
        (self.left(resumes) > USEFUL_MIN).then_some(pause)
    }
}
