//! Decides which holder a download asks next, and when it gives up. It does no I/O.
//!
//! A large download spares the publisher: it waits for other members that have the content, unless
//! none of them will serve it or that takes long. Holders that refuse or send invalid data are
//! dropped, and the others are retried.

use std::time::Duration;

use homing_api::Code;
use homing_types::Mono;

use super::receive::FetchError;
use crate::content::limits::{HOLDERS_MAX, RETRY, RETRY_WINDOW, SPARING_TIME};

/// Why a peer is a candidate, from the best reason to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// The user has named it.
    Named,
    /// A tracker lists it.
    Listed,
    Publisher,
    /// It is a trusted peer.
    Known,
}

/// The candidates of one download.
pub(super) struct Sources {
    all: Vec<Source>,
    began: Mono,
    /// When a byte last arrived, or a holder last promised a turn.
    last_hope: Option<Mono>,
}

struct Source {
    holder: String,
    reason: Reason,
    state: State,
    pause: Duration,
    miss: Option<FetchError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    ReadyAt(Mono),
    Running,
    Dropped,
}

impl Source {
    /// Returns whether it can be expected to serve soon.
    fn is_promising(&self) -> bool {
        self.state != State::Dropped && !matches!(self.miss, Some(FetchError::Interrupted(_)))
    }
}

impl Sources {
    pub(super) fn new(now: Mono) -> Self {
        Self { all: Vec::new(), began: now, last_hope: None }
    }

    /// Adds a candidate, or takes note that a known one has got the content meanwhile.
    pub(super) fn add(&mut self, now: Mono, holder: String, reason: Reason) {
        if let Some(known) = self.all.iter_mut().find(|it| it.holder == holder) {
            if known.reason == Reason::Known && reason != Reason::Known {
                known.reason = reason;
                if matches!(known.miss, Some(FetchError::Unavailable(Code::NotFound, _))) {
                    known.state = State::ReadyAt(now);
                }
            }
        } else if self.all.len() < HOLDERS_MAX * if reason == Reason::Listed { 2 } else { 1 } {
            let state = State::ReadyAt(now);
            self.all.push(Source { holder, reason, state, pause: RETRY.first, miss: None });
        }
    }

    /// Returns the next holder to ask, if one is due.
    pub(super) fn next(&mut self, now: Mono, is_large: bool) -> Option<String> {
        let has_others = self.all.iter().any(|it| it.reason <= Reason::Listed && it.is_promising());
        let spares_publisher = is_large && has_others && now.since(self.began) < SPARING_TIME;
        let is_due = |it: &&mut Source| {
            matches!(it.state, State::ReadyAt(at) if at <= now)
                && !(spares_publisher && it.reason >= Reason::Publisher)
        };
        // A small download asks in the order of `add`. A holder that has failed waits for the others.
        let rank = |it: &&mut Source| (it.miss.is_some(), is_large.then_some(it.reason));
        let source = self.all.iter_mut().filter(is_due).min_by_key(rank)?;
        source.state = State::Running;
        Some(source.holder.clone())
    }

    /// Notes that verified bytes have arrived.
    pub(super) fn on_progress(&mut self, now: Mono) {
        self.last_hope = Some(now);
    }

    pub(super) fn on_miss(&mut self, now: Mono, holder: &str, miss: FetchError) {
        let Some(source) = self.all.iter_mut().find(|it| it.holder == holder) else { return };
        source.state = match miss {
            FetchError::Interrupted(_) | FetchError::Busy | FetchError::Queued => {
                State::ReadyAt(now.after(source.pause))
            }
            _ => State::Dropped,
        };
        source.pause = RETRY.after(source.pause);
        match miss {
            FetchError::Queued => self.last_hope = Some(now),
            FetchError::Busy => self.last_hope = self.last_hope.or(Some(now)),
            _ => {}
        }
        source.miss = Some(miss);
    }

    /// Ends one step of a download. The holder that has finished it is the first for the next.
    pub(super) fn on_success(&mut self, now: Mono, holder: &str) {
        for source in self.all.iter_mut().filter(|it| it.state == State::Running) {
            source.state = State::ReadyAt(now);
        }
        if let Some(index) = self.all.iter().position(|it| it.holder == holder) {
            self.all[index].miss = None;
            self.all[..=index].rotate_right(1);
        }
        self.on_progress(now);
    }

    /// Returns whether waiting is of no use. Only a holder that has served, or is busy, is waited for.
    pub(super) fn is_hopeless(&self, now: Mono, has_served: impl Fn(&str) -> bool) -> bool {
        let is_overdue = self.last_hope.is_none_or(|at| now.since(at) >= RETRY_WINDOW);
        self.all.iter().filter(|it| it.state != State::Dropped).all(|it| match it.miss {
            None => false,
            Some(FetchError::Interrupted(_)) => is_overdue || !has_served(&it.holder),
            Some(_) => is_overdue,
        })
    }

    /// Lists the last failure of each holder.
    pub(super) fn misses(&mut self) -> Vec<(String, FetchError)> {
        self.all.iter_mut().filter_map(|it| Some((it.holder.clone(), it.miss.take()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::default().after(Duration::from_secs(seconds))
    }

    fn sources() -> Sources {
        let mut sources = Sources::new(at(0));
        sources.add(at(0), "publisher".to_owned(), Reason::Publisher);
        sources.add(at(0), "reader".to_owned(), Reason::Listed);
        sources
    }

    #[test]
    fn a_large_download_waits_for_another_holder_before_it_asks_the_publisher() {
        let mut sources = sources();
        assert_eq!(sources.next(at(0), true).as_deref(), Some("reader"));
        sources.on_miss(at(0), "reader", FetchError::Queued);
        assert_eq!(sources.next(at(0), true), None);
        assert!(!sources.is_hopeless(at(0), |_| false));
        assert_eq!(sources.next(at(0).after(SPARING_TIME), true).as_deref(), Some("publisher"));
    }

    #[test]
    fn the_publisher_serves_small_downloads_and_those_that_nobody_else_will() {
        assert_eq!(sources().next(at(0), false).as_deref(), Some("publisher"));
        let denied = FetchError::Unavailable(Code::PolicyDenied, String::new());
        for miss in [denied, FetchError::Interrupted(String::new())] {
            let mut sources = sources();
            sources.next(at(0), true);
            sources.on_miss(at(0), "reader", miss);
            assert_eq!(sources.next(at(0), true).as_deref(), Some("publisher"));
        }
    }

    #[test]
    fn only_a_holder_that_has_served_is_waited_for() {
        let mut sources = sources();
        while let Some(holder) = sources.next(at(0), false) {
            assert!(!sources.is_hopeless(at(0), |_| false));
            sources.on_miss(at(0), &holder, FetchError::Interrupted(String::new()));
        }
        sources.on_progress(at(0));
        assert!(sources.is_hopeless(at(0), |_| false));
        assert!(!sources.is_hopeless(at(59), |holder| holder == "reader"));
        assert!(sources.is_hopeless(at(60), |holder| holder == "reader"));
    }
}
