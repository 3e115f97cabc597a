//! Measures the convergence of the leafset for `dht stats`.

use std::time::Duration;

use homing_types::{Mono, NodeId};

use crate::io::Convergence;
use homing_dht::{Dht, Item, Reach};

/// Measures how long the leafset takes to stabilise; see [`Convergence`].
#[derive(Debug, Default)]
pub(super) struct ConvergenceMeter {
    leafset: Vec<NodeId>,
    began: Option<Mono>,
    changed: Mono,
    last: Option<(f64, Duration)>,
}

impl ConvergenceMeter {
    pub(super) fn observe(&mut self, now: Mono, dht: &Dht<Reach, Item>) {
        let siblings = || dht.table().siblings().map(|e| e.contact.id);
        if siblings().eq(self.leafset.iter().copied()) {
            return;
        }
        self.close_if_quiet(now, dht);
        self.leafset.clear();
        self.leafset.extend(siblings());
        self.began.get_or_insert(now);
        self.changed = now;
    }

    /// Ends the episode after a full round without changes.
    fn close_if_quiet(&mut self, now: Mono, dht: &Dht<Reach, Item>) {
        let round = dht.intervals().exchange;
        if let Some(began) = self.began
            && now.since(self.changed) >= round
        {
            self.last = Some(self.measure(began, self.changed, round));
            self.began = None;
        }
    }

    fn measure(&self, from: Mono, to: Mono, round: Duration) -> (f64, Duration) {
        let took = to.since(from);
        (took.as_secs_f64() / round.as_secs_f64().max(0.001), took)
    }

    pub(super) fn view(&self, now: Mono, dht: &Dht<Reach, Item>) -> Convergence {
        let round = dht.intervals().exchange;
        let quiet = now.since(self.changed) >= round;
        let until = |began| self.measure(began, self.changed, round);
        let last = self.began.filter(|_| quiet).map(until).or(self.last);
        let ongoing = self.began.filter(|_| !quiet).map(|b| self.measure(b, now, round).0);
        let size = dht.estimates().size().unwrap_or(1.0).max(dht.table().len() as f64 + 1.0);
        Convergence {
            last_rounds: last.map(|(rounds, _)| rounds),
            last: last.map(|(_, took)| took),
            ongoing_rounds: ongoing,
            bound_rounds: 2.0 + size.max(1.0).log2(),
        }
    }
}
