//! Decides on single requests, and counts them against their caller's rate.
//!
//! A bucket belongs to a caller, a service and a rule, so all of the caller's streams share it and
//! a new connection does not refill it. It is stored as the time at which it is full again (the
//! generic cell rate algorithm), and a full bucket is the same as none.

use std::collections::HashMap;
use std::time::Duration;

use homing_types::permit::{Ask, CallRate, Clause, Filter, Permit};
use homing_types::{Mono, NodeId, Service};
use parking_lot::Mutex;

use super::source::CallSource;

/// The buckets that are not full. Beyond this, calls that would need another one have to wait.
const BUCKETS_MAX: usize = 65_536;
/// The shortest time between two searches for full buckets.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// The calls that each caller has left.
#[derive(Debug, Default)]
pub(crate) struct Rates(Mutex<Buckets>);

#[derive(Debug, Default)]
struct Buckets {
    full_at: HashMap<Key, Duration>,
    next_sweep: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    peer: NodeId,
    service: Service,
    /// Stands for the rule, whose number changes when another is inserted above it.
    filter: Filter,
    rate: CallRate,
}

impl Key {
    /// Returns the key of a clause that has a rate.
    fn of(peer: NodeId, service: &Service, clause: &Clause) -> Option<Self> {
        let rate = clause.rate?;
        Some(Self { peer, service: service.clone(), filter: clause.filter.clone(), rate })
    }
}

/// Why a request may not go ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The policy rule that denies or limits the request.
    pub rule: String,
    /// Set if the request is allowed, but over the rule's rate.
    pub retry_after: Option<Duration>,
}

impl CallSource {
    /// Decides on a request without counting it. Returns the rule that allows it.
    pub fn decide(&self, ask: &Ask<'_>) -> Result<String, Denial> {
        decide(&self.permit(), ask)
    }

    /// Decides on a request and counts it against its rate. Returns the rule that allows it.
    pub fn admit(&self, ask: &Ask<'_>) -> Result<String, Denial> {
        let permit = self.permit();
        let allowing = decide(&permit, ask)?;
        let meter = permit.meter(ask);
        if let Some(key) = Key::of(self.peer, &self.service, meter) {
            let limited = |wait| Denial { rule: meter.rule.clone(), retry_after: Some(wait) };
            self.rates.take(self.clock.mono(), key).map_err(limited)?;
        }
        Ok(allowing)
    }

    /// Gives back what an admitted request has taken of its rate.
    pub fn refund(&self, ask: &Ask<'_>) {
        if let Some(key) = Key::of(self.peer, &self.service, self.permit().meter(ask))
            && let Some(full_at) = self.rates.0.lock().full_at.get_mut(&key)
        {
            *full_at = full_at.saturating_sub(key.rate.per / key.rate.calls.max(1));
        }
    }
}

fn decide(permit: &Permit, ask: &Ask<'_>) -> Result<String, Denial> {
    let clause = permit.decide(ask);
    let rule = clause.rule.clone();
    if clause.allows { Ok(rule) } else { Err(Denial { rule, retry_after: None }) }
}

impl Rates {
    /// Returns how long a caller has to wait for a clause's rate, if that is used up.
    pub(crate) fn wait(
        &self,
        now: Mono,
        peer: NodeId,
        service: &Service,
        clause: &Clause,
    ) -> Option<Duration> {
        let key = Key::of(peer, service, clause)?;
        let known = self.0.lock().full_at.get(&key).copied();
        after_call(now.since(Mono::default()), known, key.rate).err()
    }

    /// Takes one call from a bucket, or returns how long that has to wait.
    fn take(&self, now: Mono, key: Key) -> Result<(), Duration> {
        let now = now.since(Mono::default());
        let mut buckets = self.0.lock();
        let known = buckets.full_at.get(&key).copied();
        if known.is_none() && !buckets.has_room(now) {
            return Err(SWEEP_PERIOD);
        }
        let full_at = after_call(now, known, key.rate)?;
        buckets.full_at.insert(key, full_at);
        Ok(())
    }
}

/// Returns when a bucket is full again after one more call, or how long that call has to wait.
fn after_call(
    now: Duration,
    full_at: Option<Duration>,
    rate: CallRate,
) -> Result<Duration, Duration> {
    let CallRate { calls, per, .. } = rate;
    let full_at = full_at.unwrap_or(now).max(now) + per / calls.max(1);
    if full_at > now + per { Err(full_at - (now + per)) } else { Ok(full_at) }
}

impl Buckets {
    fn has_room(&mut self, now: Duration) -> bool {
        if now >= self.next_sweep {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.next_sweep = now + SWEEP_PERIOD;
        }
        self.full_at.len() < BUCKETS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(peer: usize, rate: &str) -> Key {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(peer as u64).to_be_bytes());
        let (service, rate) = ("web".parse().unwrap(), rate.parse().unwrap());
        Key { peer: NodeId(id), service, filter: Filter::default(), rate }
    }

    fn at(seconds: u64) -> Mono {
        Mono::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn a_burst_is_followed_by_calls_at_the_rate() {
        let rates = Rates::default();
        let take = |seconds, peer| rates.take(at(seconds), key(peer, "3/h"));
        assert_eq!([take(0, 1), take(0, 1), take(0, 1)], [Ok(()); 3]);
        assert_eq!(take(200, 1), Err(Duration::from_secs(1_000)));
        assert_eq!(take(200, 2), Ok(()), "each caller has its own bucket");
        assert_eq!(take(1_200, 1), Ok(()), "a refusal costs nothing");
        assert_eq!(take(1_200, 1), Err(Duration::from_secs(1_200)));
        assert_eq!((0..9).filter(|_| take(100_000, 1).is_ok()).count(), 3);
    }

    #[test]
    fn a_full_table_forgets_only_buckets_that_have_refilled() {
        let (rates, first) = (Rates::default(), key(0, "1/m"));
        for peer in 0..BUCKETS_MAX {
            rates.take(at(0), key(peer, "1/m")).unwrap();
        }
        assert_eq!(rates.take(at(5), key(BUCKETS_MAX, "1/m")), Err(SWEEP_PERIOD));
        assert_eq!(rates.take(at(5), first), Err(Duration::from_secs(55)));
        assert_eq!(rates.take(at(60), key(BUCKETS_MAX, "1/m")), Ok(()));
        assert_eq!(rates.0.lock().full_at.len(), 1);
    }
}
