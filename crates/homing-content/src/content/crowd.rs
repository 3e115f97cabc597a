//! Decides how many readers of the same content a holder serves at once.
//!
//! Twenty readers that share one uplink all finish last, and only then can they serve each other. So
//! a holder begins with one. It admits another while some are waiting and the last one has raised its
//! rate, which shows that the readers were the bottleneck and not the holder.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_os::clock;
use homing_types::{ContentId, Mono, NodeId};
use parking_lot::Mutex;

use super::limits::{CROWD_WINDOW, SEAT_LINGER, SERVED_MAX};

/// The readers of each file or folder.
#[derive(Debug, Default)]
pub(super) struct Crowds(Mutex<BTreeMap<ContentId, Arc<Mutex<Crowd>>>>);

/// A reader's turn, for one request.
pub(super) struct Seat {
    crowd: Arc<Mutex<Crowd>>,
    peer: NodeId,
}

#[derive(Debug)]
struct Crowd {
    /// Each reader's open requests, and when its last one ended.
    readers: BTreeMap<NodeId, (usize, Mono)>,
    seats: usize,
    /// The rate at which the last seat was added, in bytes a second.
    best_rate: f64,
    window_start: Mono,
    window_bytes: u64,
}

impl Crowds {
    /// Returns `None` if the reader has to wait.
    pub(super) fn enter(&self, content: ContentId, peer: NodeId) -> Option<Seat> {
        let now = clock::since_boot();
        let mut crowds = self.0.lock();
        crowds.retain(|_, crowd| crowd.lock().has_readers(now));
        // A peer could name any number of crowds, and is then only served as if it had named none.
        let crowd = if crowds.len() < 4 * SERVED_MAX {
            crowds.entry(content).or_insert_with(|| Arc::new(Mutex::new(Crowd::new(now)))).clone()
        } else {
            Arc::new(Mutex::new(Crowd::new(now)))
        };
        let is_admitted = crowd.lock().admit(now, peer);
        is_admitted.then(|| Seat { crowd, peer })
    }
}

impl Seat {
    pub(super) fn note_sent(&self, bytes: u64) {
        self.crowd.lock().window_bytes += bytes;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.crowd.lock().leave(clock::since_boot(), self.peer);
    }
}

impl Crowd {
    fn new(now: Mono) -> Self {
        Self {
            readers: BTreeMap::new(),
            seats: 1,
            best_rate: 0.0,
            window_start: now,
            window_bytes: 0,
        }
    }

    fn has_readers(&mut self, now: Mono) -> bool {
        self.readers.retain(|_, (open, ended)| *open > 0 || now.since(*ended) < SEAT_LINGER);
        !self.readers.is_empty()
    }

    fn admit(&mut self, now: Mono, peer: NodeId) -> bool {
        if !self.readers.contains_key(&peer)
            && self.readers.len() >= self.seats
            && !self.add_seat(now)
        {
            return false;
        }
        self.readers.entry(peer).or_insert((0, now)).0 += 1;
        true
    }

    fn add_seat(&mut self, now: Mono) -> bool {
        let window = now.since(self.window_start);
        if window < CROWD_WINDOW {
            return false;
        }
        let rate = std::mem::take(&mut self.window_bytes) as f64 / window.as_secs_f64();
        self.window_start = now;
        // A reader that is as fast as the others adds its share of the rate; half of that will do.
        let has_helped = rate >= self.best_rate * (1.0 + 0.5 / (self.seats - 1).max(1) as f64);
        let is_sending = self.readers.values().all(|(open, _)| *open > 0);
        if has_helped && is_sending {
            self.best_rate = rate;
            self.seats += 1;
        }
        has_helped && is_sending
    }

    fn leave(&mut self, now: Mono, peer: NodeId) {
        if let Some((open, ended)) = self.readers.get_mut(&peer) {
            *open -= 1;
            *ended = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets one more reader knock after each window, and returns how many are being served.
    fn seats_after_ten_windows(rate_of: impl Fn(usize) -> u64) -> usize {
        let mut now = Mono::default();
        let mut crowd = Crowd::new(now);
        for reader in 0..10 {
            crowd.admit(now, NodeId([reader; 32]));
            crowd.window_bytes += rate_of(crowd.readers.len());
            now = now.after(CROWD_WINDOW);
        }
        crowd.readers.len()
    }

    #[test]
    fn a_holder_serves_more_readers_only_while_that_is_faster() {
        assert_eq!(seats_after_ten_windows(|_| 1_000), 2, "its own uplink is full");
        assert_eq!(seats_after_ten_windows(|readers| 1_000 * readers as u64), 10, "they are slow");
        assert_eq!(seats_after_ten_windows(|readers| 1_000 * readers.min(4) as u64), 5);
        assert_eq!(seats_after_ten_windows(|_| 0), 10, "they are stuck");
    }

    #[test]
    fn a_reader_keeps_its_turn_between_its_requests() {
        let now = Mono::default();
        let mut crowd = Crowd::new(now);
        assert!(crowd.admit(now, NodeId([1; 32])));
        crowd.leave(now, NodeId([1; 32]));
        assert!(crowd.has_readers(now) && !crowd.admit(now, NodeId([2; 32])));
        assert!(!crowd.has_readers(now.after(SEAT_LINGER)));
    }
}
