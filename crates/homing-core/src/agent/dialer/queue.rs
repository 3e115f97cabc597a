//! Limits the attempts that run at once. The others wait their turn.
//!
//! An attempt holds a slot until it ends or has had its chance, so dead peers do not block the queue.
//! Attempts for calls also need room in a [`Window`].

use std::collections::BTreeMap;

use homing_types::Mono;

use crate::deadlines::Deadlines;
use crate::limits::{DIALS_BACKGROUND_MAX, DIALS_MAX};
use crate::links::redial::Goal;
use crate::links::window::Window;

/// What an attempt is for, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A command or stream has no link at all.
    Call,
    MainDoor,
    Background,
}

/// A place in the queue: by urgency, and then first in, first out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    urgency: Urgency,
    number: u64,
    since: Mono,
}

#[derive(Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Place, Goal>,
    places: BTreeMap<Goal, Place>,
    next_number: u64,
    /// When each running attempt gives up its slot.
    pub slots: Deadlines<Goal>,
    /// The attempts for calls.
    pub window: Window<Goal>,
}

impl Queue {
    pub(super) fn contains(&self, goal: Goal) -> bool {
        self.places.contains_key(&goal)
    }

    /// Adds a goal. One that is already waiting keeps its number.
    pub(super) fn push(&mut self, now: Mono, goal: Goal, urgency: Urgency) {
        self.next_number += 1;
        let new = Place { urgency, number: self.next_number, since: now };
        let place = self.places.entry(goal).or_insert(new);
        self.waiting.remove(place);
        place.urgency = urgency;
        self.waiting.insert(*place, goal);
    }

    pub(super) fn remove(&mut self, goal: Goal) {
        if let Some(place) = self.places.remove(&goal) {
            self.waiting.remove(&place);
        }
    }

    /// Takes the next goal if there is a slot for it, and says since when it has waited.
    pub(super) fn pop(&mut self, now: Mono) -> Option<(Goal, Mono)> {
        self.window.running.retain(|goal, _| self.slots.get(goal).is_some());
        if self.window.running.is_empty() && self.waiting.is_empty() {
            self.window = Window::default();
        }
        let (&place, &goal) = self.waiting.first_key_value()?;
        let is_background = place.urgency == Urgency::Background;
        let limit = if is_background { DIALS_BACKGROUND_MAX } else { DIALS_MAX };
        if self.slots.keys().len() >= limit {
            return None;
        }
        if place.urgency == Urgency::Call {
            if self.window.is_full() {
                return None;
            }
            self.window.running.insert(goal, now);
        }
        self.remove(goal);
        Some((goal, place.since))
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.slots.next().filter(|_| !self.waiting.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::limits::DIAL_WINDOW_MIN;

    /// Dials 500 peers, and returns the most that were dialled at once.
    fn widest(path: Duration, work: Duration) -> usize {
        let mut queue = Queue::default();
        let mut now = Mono::default();
        let mut busy_until = now;
        let mut widest = 0;
        (0..500).for_each(|id| queue.push(now, Goal::Seed(id), Urgency::Call));
        loop {
            while let Some((goal, _)) = queue.pop(now) {
                busy_until = busy_until.max(now).after(work);
                queue.slots.set(goal, Some(busy_until.after(path)));
            }
            widest = widest.max(queue.slots.keys().len());
            let Some(next) = queue.slots.next() else { break };
            now = next;
            queue
                .slots
                .take_due(now)
                .into_iter()
                .for_each(|goal| queue.window.on_reached(now, &goal));
        }
        assert!(queue.waiting.is_empty());
        widest
    }

    #[test]
    fn dials_fill_a_long_path_but_not_a_slow_processor() {
        let millis = Duration::from_millis;
        assert_eq!(widest(millis(600), millis(1)), DIALS_MAX);
        assert!(widest(millis(1), millis(20)) < 2 * DIAL_WINDOW_MIN);
    }
}
