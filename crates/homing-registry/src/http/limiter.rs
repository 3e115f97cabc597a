//! A bounded table of token buckets, keyed by client address or signing key.
//!
//! A full table drops idle buckets. If all are in use, new clients share one bucket, so generating
//! keys or addresses does not bypass the limit.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};

use homing_types::Mono;
use homing_types::rate::{Bucket, Rate};
use parking_lot::Mutex;

const BUCKETS_MAX: usize = 65_536;

pub(super) struct Limiter<K> {
    rate: Rate,
    state: Mutex<State<K>>,
}

struct State<K> {
    buckets: HashMap<K, Bucket>,
    overflow: Bucket,
}

impl<K: Hash + Eq> Limiter<K> {
    pub(super) fn new(rate: Rate, now: Mono) -> Self {
        let overflow = rate.bucket(now);
        Self { rate, state: Mutex::new(State { buckets: HashMap::new(), overflow }) }
    }

    /// Takes `cost` tokens, or takes none and returns the milliseconds to wait.
    pub(super) fn take(&self, key: K, cost: u32, now: Mono) -> Result<(), u64> {
        self.with(key, now, |bucket| self.charge(bucket, cost, now))
    }

    /// Checks for `cost` tokens without taking them.
    pub(super) fn check(&self, key: K, cost: u32, now: Mono) -> Result<(), u64> {
        self.charge(&mut self.with(key, now, |bucket| *bucket), cost, now)
    }

    fn charge(&self, bucket: &mut Bucket, cost: u32, now: Mono) -> Result<(), u64> {
        let cost = cost.min(self.rate.burst) as usize;
        if bucket.take_many(now, cost) {
            return Ok(());
        }
        Err(bucket.delay(now, cost).as_micros().div_ceil(1_000) as u64)
    }

    fn with<T>(&self, key: K, now: Mono, act: impl FnOnce(&mut Bucket) -> T) -> T {
        let State { buckets, overflow } = &mut *self.state.lock();
        if buckets.len() >= BUCKETS_MAX && !buckets.contains_key(&key) {
            buckets.retain(|_, bucket| !bucket.is_full(now));
            if buckets.len() >= BUCKETS_MAX {
                return act(overflow);
            }
        }
        act(buckets.entry(key).or_insert_with(|| self.rate.bucket(now)))
    }
}

/// Returns the rate-limit key: the IPv4 address or the IPv6 /64.
pub(super) fn one_address(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V4(ip) => IpAddr::V4(ip),
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(ms: u64) -> Mono {
        Mono::default().after(Duration::from_millis(ms))
    }

    #[test]
    fn an_empty_bucket_reports_the_delay_and_refills() {
        let limiter = Limiter::new(Rate::new(10, 5), at(0));
        for _ in 0..5 {
            assert_eq!(limiter.take("a", 1, at(0)), Ok(()));
        }
        assert_eq!(limiter.take("a", 1, at(0)), Err(100));
        assert_eq!(limiter.take("b", 1, at(0)), Ok(()), "another key has its own");
        assert_eq!(limiter.check("a", 1, at(100)), Ok(()));
        assert_eq!(limiter.take("a", 1, at(100)), Ok(()), "checking took nothing");
        assert_eq!(limiter.take("a", 1, at(150)), Err(50));
        assert_eq!(limiter.take("a", 5, at(10_000)), Ok(()));
        assert!(limiter.take("a", 1, at(10_000)).is_err(), "no more than the burst is saved up");
    }

    #[test]
    fn polling_an_empty_bucket_does_not_keep_it_empty() {
        let limiter = Limiter::new(Rate::new(1, 1), at(0));
        assert_eq!(limiter.take("a", 1, at(0)), Ok(()));
        for ms in 0..1_000 {
            let us = Mono::default().after(Duration::from_micros(ms * 1_000 + 7));
            let _ = limiter.take("a", 1, us);
        }
        assert_eq!(limiter.take("a", 1, at(1_001)), Ok(()));
    }

    #[test]
    fn invented_keys_share_one_bucket_once_the_table_is_full() {
        let limiter = Limiter::new(Rate::new(1, 2), at(0));
        for n in 0..BUCKETS_MAX {
            assert_eq!(limiter.take(n, 2, at(0)), Ok(()));
        }
        assert_eq!(limiter.take(BUCKETS_MAX, 2, at(0)), Ok(()), "the shared one");
        assert!(limiter.take(BUCKETS_MAX + 1, 1, at(0)).is_err());
        assert_eq!(limiter.take(BUCKETS_MAX + 2, 1, at(5_000)), Ok(()), "room after a rest");
        assert!(limiter.state.lock().buckets.len() <= BUCKETS_MAX);
    }

    #[test]
    fn an_ipv6_host_cannot_roam_its_own_network() {
        let ip = |text: &str| one_address(text.parse().unwrap());
        assert_eq!(ip("2001:db8::1"), ip("2001:db8::ffff:2"));
        assert_ne!(ip("2001:db8::1"), ip("2001:db8:0:1::1"));
        assert_eq!(ip("::ffff:192.0.2.1"), ip("192.0.2.1"));
        assert_ne!(ip("192.0.2.1"), ip("192.0.2.2"));
    }
}
