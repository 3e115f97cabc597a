//! Keeps the questions to a peer with a crowd to the pace that it has asked for.
//!
//! When a hub falls behind, all its paths seem silent at once, and its callers' questions would make
//! the relay fall behind too. The core's probes follow the latest pace. Questions follow the longest
//! recent one, because a crowd that has gone quiet asks for less but can still return together.

use std::time::Duration;

use homing_core::limits::PACE_MAX;
use homing_types::Mono;

use super::CROWD_MEMORY;

#[derive(Debug, Default)]
pub(super) struct Pace {
    longest: Duration,
    /// When the longest pause is forgotten, unless the peer asks for it again.
    expires: Mono,
    next_question: Mono,
}

impl Pace {
    pub(super) fn on_announced(&mut self, now: Mono, pause: Duration) {
        let pause = pause.min(PACE_MAX);
        if pause >= self.pause(now) {
            self.longest = pause;
            self.expires = now.after(CROWD_MEMORY);
        }
    }

    pub(super) fn on_asked(&mut self, now: Mono) {
        self.next_question = now.after(self.pause(now));
    }

    /// Allows the next question at once.
    pub(super) fn skip_pause(&mut self) {
        self.next_question = Mono::default();
    }

    /// Returns the earliest time for a question, in this doubt or a later one.
    pub(super) fn next_question(&self) -> Mono {
        self.next_question
    }

    pub(super) fn pause(&self, now: Mono) -> Duration {
        if now < self.expires { self.longest } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_pause_expires_although_the_peer_keeps_asking_for_a_shorter_one() {
        let (start, short) = (Mono::default(), Duration::from_secs(1));
        let mut pace = Pace::default();
        pace.on_announced(start, 2 * PACE_MAX);
        for minutes in 1..10 {
            let age = Duration::from_secs(60 * minutes);
            let now = start.after(age);
            pace.on_announced(now, short);
            pace.on_asked(now);
            let expected = if age < CROWD_MEMORY { PACE_MAX } else { short };
            assert_eq!(pace.next_question().since(now), expected, "after {age:?}");
        }
    }
}
