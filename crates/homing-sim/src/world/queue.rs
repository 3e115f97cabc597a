//! An event queue that sorts one millisecond at a time and skips idle time.
//!
//! Events are ordered by time and then by insertion, which keeps simulations deterministic.

use std::collections::{BTreeMap, VecDeque};

use homing_types::Mono;

const SLOT_US: u64 = 1_000;

pub(super) struct Queue<E> {
    /// The events up to the end of `slot`, in order.
    current: VecDeque<(Mono, E)>,
    slot: u64,
    /// The events of each later slot, in order of insertion.
    later: BTreeMap<u64, Vec<(Mono, E)>>,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { current: VecDeque::new(), slot: 0, later: BTreeMap::new() }
    }
}

impl<E> Queue<E> {
    /// Schedules an event. An event in the past fires next.
    pub(super) fn push(&mut self, at: Mono, event: E) {
        let slot = at.0 / SLOT_US;
        if slot <= self.slot {
            let place = self.current.partition_point(|(other, _)| *other <= at);
            self.current.insert(place, (at, event));
        } else {
            self.later.entry(slot).or_insert_with(|| Vec::with_capacity(1)).push((at, event));
        }
    }

    /// Removes the next event that is due by `until`.
    pub(super) fn pop_until(&mut self, until: Mono) -> Option<(Mono, E)> {
        if self.current.is_empty() {
            let next = self.later.first_entry().filter(|next| *next.key() <= until.0 / SLOT_US)?;
            let (slot, mut events) = next.remove_entry();
            events.sort_by_key(|(at, _)| *at);
            (self.slot, self.current) = (slot, events.into());
        }
        self.current.pop_front_if(|(at, _)| *at <= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_out_in_order_of_time_then_insertion() {
        let mut queue = Queue::default();
        let times = [9_000_000, 5, 5, 1_500, 700_000, 4_096_000, 4_095_999, 1_400, 60_000_000];
        for (i, at) in times.iter().enumerate() {
            queue.push(Mono(*at), i);
        }
        let mut order = Vec::new();
        while let Some((at, i)) = queue.pop_until(Mono(100_000_000)) {
            order.push((at.0, i));
        }
        let mut expected: Vec<_> = times.iter().copied().zip(0..).collect();
        expected.sort_unstable();
        assert_eq!(order, expected);
    }

    #[test]
    fn nothing_comes_out_before_its_time() {
        let mut queue = Queue::default();
        queue.push(Mono(10_000), 'a');
        assert_eq!(queue.pop_until(Mono(9_999)), None);
        queue.push(Mono(9_999), 'b');
        assert_eq!(queue.pop_until(Mono(20_000)), Some((Mono(9_999), 'b')));
        assert_eq!(queue.pop_until(Mono(20_000)), Some((Mono(10_000), 'a')));
    }
}
