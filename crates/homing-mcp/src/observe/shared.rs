//! Lets the gateway and the call log follow the same body, while its JSON is read only once.
//!
//! Each has a [`SharedObserver`] of one [`Reading`]. Whichever is ahead reads the bytes, and the
//! other gets each message when it reaches the same position.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hyper::{HeaderMap, StatusCode};

use super::{Framing, Observer, Seen};

/// The messages of a request that are kept. Only the observer that is ahead gets further ones.
const KEPT_MAX: usize = 1_024;
/// The same for a response, where the call log is ahead by one piece of the body.
const AHEAD_MAX: usize = 16_384;

/// A request's entry in the call log, which is written when this is dropped.
pub trait RequestRecord: Send + Sync + 'static {
    /// Notes a piece of the request's body.
    fn on_sent(&self, bytes: &[u8]);

    /// Notes the response's head.
    fn on_response(&self, status: StatusCode, headers: &HeaderMap);

    /// Notes a piece of the response's body.
    fn on_received(&self, bytes: &[u8]);

    /// Notes that the response is whole.
    fn on_end(&self, trailers: Option<&HeaderMap>);

    /// Notes that the response was cut short.
    fn on_cut(&self);

    /// Leaves no entry, because the host has not read the request and it is sent again.
    fn discard(&self);
}

/// The readings of one request and its response.
#[derive(Clone, Debug)]
pub struct Readings {
    /// That of the request's body.
    pub request: Reading,
    /// That of the response's body.
    pub response: Reading,
}

/// What has been read of one body.
#[derive(Clone, Debug, Default)]
pub struct Reading(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    observer: Option<Observer>,
    read_bytes: u64,
    /// Each message, after the position by which it had ended.
    found: VecDeque<(u64, Arc<Seen>)>,
    is_kept: bool,
}

/// One party's position in a [`Reading`].
#[derive(Debug)]
pub struct SharedObserver {
    reading: Reading,
    framing: Framing,
    position: u64,
}

impl Reading {
    /// Creates a reading that keeps its messages, for a body that may be sent several times.
    pub fn kept() -> Self {
        Self(Arc::new(Mutex::new(State { is_kept: true, ..State::default() })))
    }

    /// Returns an observer at the start of the body.
    pub fn observer(self, framing: Framing) -> SharedObserver {
        SharedObserver { reading: self, framing, position: 0 }
    }

    /// Lists the kept messages, and the start of one that has not ended.
    pub fn messages(&self) -> Vec<Arc<Seen>> {
        let state = self.lock();
        let unfinished = state.observer.as_ref().and_then(Observer::unfinished).map(Arc::new);
        state.found.iter().map(|(_, seen)| seen.clone()).chain(unfinished).collect()
    }

    /// Returns whether a whole message has been read, or the body has none.
    pub fn has_first(&self) -> bool {
        let state = self.lock();
        !state.found.is_empty() || state.observer.as_ref().is_some_and(Observer::has_given_up)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SharedObserver {
    /// Works like [`Observer::push`].
    pub fn push(&mut self, bytes: &[u8], mut found: impl FnMut(Arc<Seen>)) {
        let start = self.position;
        self.position += bytes.len() as u64;
        let is_passed = |end: u64| start < end && end <= self.position;

        let mut state = self.reading.lock();
        let State { observer, read_bytes, found: known, is_kept } = &mut *state;
        // First come the messages that the other observer has found in these bytes.
        if *is_kept {
            for (_, seen) in known.iter().filter(|(end, _)| is_passed(*end)) {
                found(seen.clone());
            }
        } else {
            while let Some((_, seen)) = known.pop_front_if(|(end, _)| is_passed(*end)) {
                found(seen);
            }
        }

        let mut unread = bytes.get((*read_bytes - start) as usize..).unwrap_or_default();
        let observer = observer.get_or_insert_with(|| Observer::new(self.framing));

        // With no other observer left, nobody needs the messages kept or their positions.
        if !*is_kept && Arc::strong_count(&self.reading.0) == 1 {
            *read_bytes += unread.len() as u64;
            return observer.push(unread, |seen| found(Arc::new(seen)));
        }

        let known_max = if *is_kept { KEPT_MAX } else { AHEAD_MAX };
        while !unread.is_empty() {
            // Line by line, so that a message's position lies within its own event.
            let length = memchr::memchr2(b'\n', b'\r', unread).map_or(unread.len(), |at| at + 1);
            *read_bytes += length as u64;
            observer.push(&unread[..length], |seen| {
                let seen = Arc::new(seen);
                if known.len() < known_max {
                    known.push_back((*read_bytes, seen.clone()));
                }
                found(seen);
            });
            unread = &unread[length..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_observer_gets_each_message_in_its_place_without_reading() {
        let events = "data: {\"id\":1}\n\ndata: {\"id\":2}\n\n";
        for reading in [Reading::default(), Reading::kept()] {
            let mut first = reading.clone().observer(Framing::Events);
            let mut second = reading.observer(Framing::Events);
            first.push(events.as_bytes(), drop);
            for id in ["1", "2"] {
                let mut ids = Vec::new();
                second.push(&vec![0; events.len() / 2], |seen| ids.extend(seen.id.clone()));
                assert_eq!(ids, [id]);
            }
        }
    }
}
