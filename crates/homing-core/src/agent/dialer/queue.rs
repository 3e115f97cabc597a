//! Limits the attempts that run at once. The others wait their turn.
//!
//! An attempt holds a slot until it ends or has had its chance, so dead peers do not block the queue.

use std::collections::BTreeMap;

use homing_base::Mono;

use crate::deadlines::Deadlines;
use crate::limits::{DIALS_BACKGROUND_MAX, DIALS_MAX};
use crate::links::redial::Goal;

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
    pub(super) fn pop(&mut self) -> Option<(Goal, Mono)> {
        let (&place, &goal) = self.waiting.first_key_value()?;
        let is_background = place.urgency == Urgency::Background;
        let limit = if is_background { DIALS_BACKGROUND_MAX } else { DIALS_MAX };
        if self.slots.keys().len() >= limit {
            return None;
        }
        self.remove(goal);
        Some((goal, place.since))
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.slots.next().filter(|_| !self.waiting.is_empty())
    }
}
