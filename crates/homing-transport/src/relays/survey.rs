//! Finds the uplinks that are much nearer than a route's own, and runs their [`Comparison`].

use std::sync::Arc;
use std::time::Duration;

use homing_types::Mono;

use super::uplink::Uplink;
use crate::choice::nearer::{Comparison, is_much_shorter};

/// How often a route's packets cause a look at the other uplinks.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// The time that a peer has to follow a move, with the far relay's round trip on top.
const FOLLOW_TIME: Duration = Duration::from_millis(500);

/// The number of a question, and the uplink that it takes.
pub(super) type Question = (u64, Arc<Uplink>);

/// One route's search for a nearer relay.
#[derive(Default)]
pub(super) struct Survey {
    next_look: Mono,
    /// Whether the route has carried more than keep-alives since the last look.
    pub(super) has_traffic: bool,
    /// The uplink that was in use, then the nearer ones, each with the start of its connection.
    compared: Vec<(Arc<Uplink>, Option<Mono>)>,
    comparison: Comparison,
    /// The uplink that has won, and when the peer should have followed.
    winner: Option<(Arc<Uplink>, Mono)>,
}

impl Survey {
    pub(super) fn is_due(&self, now: Mono) -> bool {
        now >= self.next_look
    }

    /// Returns the questions to send for a route through `via`, which could take any of `usable`.
    pub(super) fn look(
        &mut self,
        now: Mono,
        via: &Arc<Uplink>,
        usable: &[Arc<Uplink>],
    ) -> Vec<Question> {
        self.next_look = now.after(LOOK_PERIOD);
        let has_traffic = std::mem::take(&mut self.has_traffic);
        let nearer = nearer_than(now, via, usable);
        if nearer.is_empty() {
            return Vec::new();
        }
        let all = || std::iter::once(via).chain(&nearer);
        let before = self.compared.iter().map(|(it, opened)| (&it.relay, *opened));
        if !before.eq(all().map(|it| (&it.relay, it.opened()))) {
            self.compared = all().map(|it| (it.clone(), it.opened())).collect();
            self.comparison = Comparison::default();
        }
        if !self.comparison.start(now, has_traffic) {
            return Vec::new();
        }
        all().enumerate().map(|(nth, it)| (self.comparison.number(nth), it.clone())).collect()
    }

    /// Notes an answer, and returns the uplink to move to.
    pub(super) fn on_answer(&mut self, now: Mono, number: u64, by: &Uplink) -> Option<Arc<Uplink>> {
        let (used, _) = self.compared.first()?;
        let (nth, far_rtt) = self.comparison.on_answer(now, number, by.relay == used.relay)?;
        let (winner, _) = self.compared.get(nth)?;
        self.winner = Some((winner.clone(), now.after(FOLLOW_TIME + far_rtt)));
        Some(winner.clone())
    }

    /// Returns whether a comparison has chosen this uplink.
    pub(super) fn has_chosen(&self, uplink: &Arc<Uplink>) -> bool {
        self.winner.as_ref().is_some_and(|(it, _)| Arc::ptr_eq(it, uplink))
    }

    /// Returns whether the peer's packets are still expected on the relay that was left.
    pub(super) fn is_moving(&self, now: Mono) -> bool {
        self.winner.as_ref().is_some_and(|(_, until)| now < *until)
    }
}

fn nearer_than(now: Mono, via: &Uplink, usable: &[Arc<Uplink>]) -> Vec<Arc<Uplink>> {
    let far = via.judge().rtt_min().unwrap_or_default();
    if usable.len() < 2 || !is_much_shorter(Duration::ZERO, far) {
        return Vec::new();
    }
    let mut nearer = Vec::new();
    for uplink in usable {
        if !uplink.judge().knows_distance() {
            uplink.check(now);
        }
        let is_nearer = uplink.judge().rtt_min().is_some_and(|it| is_much_shorter(it, far));
        if is_nearer && !uplink.judge().is_avoided(now) {
            nearer.push(uplink.clone());
        }
    }
    nearer
}
