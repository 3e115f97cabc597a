//! A superseded instance watches its successor and resumes when the successor has stopped.
//!
//! ```text
//! every round:  dial the successor ── its Hello arrives ──► stay on standby
//!               after a silent round, dial relays and peers too
//!                 they answer, the successor does not ──► one miss; enough misses: resume
//!                 nobody answers ──► this host is offline; start counting from zero
//! ```
//! The resumed record outranks only the successor's last record, so an instance that was started
//! later still wins. An instance does not resume after its successor withdrew the identity or
//! restricted a peer, because it would restore what the owner has ended.

use homing_types::{InstanceId, Mono};
use tracing::info;

use super::Instance;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::routes;
use crate::io::{DialTarget, Output};
use crate::limits::{
    DRAIN, STANDBY_CONTROLS_MAX, STANDBY_MISSES, STANDBY_MISSES_MAX, STANDBY_ROUND,
};
use crate::links::redial::Goal;
use crate::message::ByeReason;
use crate::restrictions::adds_to;

/// The state of the probes that a superseded instance sends.
#[derive(Debug)]
pub(super) struct Standby {
    successor: InstanceId,
    round_ends: Mono,
    successor_answered: bool,
    others_answered: bool,
    misses: u32,
    misses_needed: u32,
}

impl Context<'_, Instance> {
    /// Starts watching `successor`.
    pub(super) fn enter_standby(&mut self, successor: InstanceId) {
        // Back off, so that two live instances that cannot reach each other alternate less often.
        let repeated = self.instance.standby.as_ref().filter(|last| last.successor == successor);
        let misses_needed = repeated.map_or(STANDBY_MISSES, |last| 2 * last.misses_needed);
        self.own().standby = Some(Standby {
            successor,
            round_ends: self.now.mono.after(STANDBY_ROUND),
            successor_answered: true,
            others_answered: false,
            misses: 0,
            misses_needed: misses_needed.min(STANDBY_MISSES_MAX),
        });
    }

    /// Notes a link with anyone but the successor.
    pub(super) fn on_others_alive(&mut self) {
        if let Some(standby) = &mut self.own().standby {
            standby.others_answered = true;
        }
    }

    /// Notes a valid `Hello` from another instance of this identity.
    pub(super) fn on_instance_alive(&mut self, instance: InstanceId) {
        if let Some(standby) = self.own().standby.as_mut().filter(|s| s.successor == instance) {
            standby.successor_answered = true;
        }
    }

    pub(super) fn standby_deadline(&self) -> Option<Mono> {
        let own = &self.instance.own;
        // This run would serve without a restriction that its successor has added.
        let is_behind =
            own.superseded().is_some_and(|it| adds_to(&own.marks, &it.restriction_marks()));
        let watching = !self.instance.stopped && own.may_resume() && !is_behind;
        self.instance.standby.as_ref().filter(|_| watching).map(|standby| standby.round_ends)
    }

    /// Ends a round that is due, then resumes or starts the next round.
    pub(super) fn tick_standby(&mut self) {
        let now = self.now;
        if self.standby_deadline().is_none_or(|at| at > now.mono) {
            return;
        }

        // The successor's silence counts only if this host was online during the round.
        let mut targets = self.control_targets();
        let Some(standby) = &mut self.own().standby else { return };
        let alive = std::mem::take(&mut standby.successor_answered);
        let online = std::mem::take(&mut standby.others_answered) || targets.is_empty();
        standby.misses = if online && !alive { standby.misses + 1 } else { 0 };
        standby.round_ends = now.mono.after(STANDBY_ROUND);

        if standby.misses >= standby.misses_needed {
            info!("the newer instance of this identity stopped responding; resuming");
            let settings = self.settings.clone();
            self.audit_instance("resumed".into(), settings.instance);
            self.own().own.resume(&settings);
            self.own().drained = false;
            return;
        }

        // While the successor answers, nobody else has to show that the network works.
        if alive {
            targets.clear();
        }
        self.dial_successor();
        for target in targets {
            self.emit(Change::Dial(Goal::Peer(self.me), target));
        }
    }

    pub(super) fn dial_successor(&mut self) {
        let successor = self.instance.own.superseded().and_then(|r| routes::to_instance(self, r));
        if let Some((target, _)) = successor {
            self.emit(Change::Dial(Goal::Peer(self.me), target));
        }
    }

    /// Picks relays and peers whose reply shows that this host's own network works.
    fn control_targets(&mut self) -> Vec<DialTarget> {
        let seeds = self.dialer.seeds.iter().flat_map(|seed| routes::to_seed(self, seed));
        let mut routes: Vec<_> = seeds.take(STANDBY_CONTROLS_MAX / 2).collect();
        let mut peers: Vec<_> = self.handshakes().collect();
        let first = self.rng().token().checked_rem(peers.len() as u64).unwrap_or(0);
        peers.rotate_left(first as usize);
        let room = STANDBY_CONTROLS_MAX - routes.len();
        routes.extend(peers.into_iter().flat_map(|peer| routes::to_peer(self, peer)).take(room));
        routes.into_iter().map(|(target, _)| target).collect()
    }

    pub(super) fn drain_deadline(&self) -> Option<Mono> {
        let Instance { own, drained, .. } = &self.instance;
        (own.superseded().is_some() && !drained).then(|| own.superseded_at().after(DRAIN))
    }

    /// Closes the remaining streams and links of a superseded run when its drain period ends.
    pub(super) fn finish_draining(&mut self) {
        if self.drain_deadline().is_none_or(|at| at > self.now.mono) {
            return;
        }
        self.own().drained = true;
        let admitted = self.handshakes().chain(self.fleets.contacts());
        for peer in admitted.collect::<Vec<_>>() {
            self.output(Output::Sever { peer });
        }
        for link in self.connections.links.ids() {
            self.emit(Change::CloseLink(link, ByeReason::Idle));
        }
    }
}
