//! The token bucket behind the rate limits of links, gossip, the DHT and the registry.

use std::time::Duration;

use crate::Mono;

/// The units in a token. At one token per minute, each microsecond adds one, so that no time is
/// lost to rounding.
const TOKEN: u64 = 60_000_000;

/// The parameters of a [`Bucket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Tokens per second.
    pub per_second: u32,
    /// The bucket's capacity.
    pub burst: u32,
}

impl Rate {
    /// Creates a rate.
    #[must_use]
    pub const fn new(per_second: u32, burst: u32) -> Self {
        Self { per_second, burst }
    }

    /// Returns a full bucket.
    #[must_use]
    pub fn bucket(self, now: Mono) -> Bucket {
        Bucket::new(now, self.burst.into(), u64::from(self.per_second) * 60)
    }
}

/// Tokens that refill with time, up to a burst.
#[derive(Clone, Copy, Debug)]
pub struct Bucket {
    level: u64,
    at: Mono,
    burst: u32,
    per_minute: u32,
}

impl Bucket {
    /// Creates a full bucket. Both numbers are capped at `u32::MAX`.
    #[must_use]
    pub fn new(now: Mono, burst: u64, per_minute: u64) -> Self {
        let [burst, per_minute] = [burst, per_minute].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        Self { level: u64::from(burst) * TOKEN, at: now, burst, per_minute }
    }

    /// Takes one token; `false` when there is none.
    pub fn take(&mut self, now: Mono) -> bool {
        self.take_many(now, 1)
    }

    /// Takes `count` tokens, or none if there are fewer.
    pub fn take_many(&mut self, now: Mono, count: usize) -> bool {
        let Some(level) = self.level(now).checked_sub(units(count)) else { return false };
        (self.level, self.at) = (level, self.at.max(now));
        true
    }

    /// Returns the number of whole tokens.
    #[must_use]
    pub fn available(&self, now: Mono) -> usize {
        (self.level(now) / TOKEN) as usize
    }

    /// Returns whether the bucket holds its whole burst.
    #[must_use]
    pub fn is_full(&self, now: Mono) -> bool {
        self.available(now) == self.burst as usize
    }

    /// Returns the time until there are `count` tokens, which must not exceed the burst.
    #[must_use]
    pub fn delay(&self, now: Mono, count: usize) -> Duration {
        let missing = units(count).saturating_sub(self.level(now));
        Duration::from_micros(missing.div_ceil(self.per_minute.max(1).into()))
    }

    fn level(&self, now: Mono) -> u64 {
        let gained = now.0.saturating_sub(self.at.0).saturating_mul(self.per_minute.into());
        self.level.saturating_add(gained).min(u64::from(self.burst) * TOKEN)
    }
}

fn units(tokens: usize) -> u64 {
    (tokens as u64).saturating_mul(TOKEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_tokens_are_taken_together_or_not_at_all() {
        let mut bucket = Rate::new(10, 5).bucket(Mono(0));
        assert!(bucket.take_many(Mono(0), 4) && !bucket.take_many(Mono(0), 2));
        assert_eq!(bucket.available(Mono(99_999)), 1);
        assert_eq!(bucket.delay(Mono(50_000), 2), Duration::from_millis(50));
        assert!(!bucket.is_full(Mono(399_999)) && bucket.is_full(Mono(400_000)));
        assert!(!bucket.take_many(Mono(u64::MAX), usize::MAX));
    }
}
