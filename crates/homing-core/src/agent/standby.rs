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

use homing_base::{InstanceId, Mono, Now, Record};
use tracing::info;

use super::Agent;
use crate::io::{DialTarget, LinkUp};
use crate::limits::{STANDBY_CONTROLS_MAX, STANDBY_MISSES, STANDBY_MISSES_MAX, STANDBY_ROUND};
use crate::links::redial::Goal;
use crate::message::{ByeReason, Message};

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

impl Agent {
    /// Starts watching `successor`.
    pub(super) fn enter_standby(&mut self, now: Now, successor: InstanceId) {
        // Back off, so that two live instances that cannot reach each other alternate less often.
        let repeated = self.standby.as_ref().filter(|last| last.successor == successor);
        let misses_needed = repeated.map_or(STANDBY_MISSES, |last| 2 * last.misses_needed);
        self.standby = Some(Standby {
            successor,
            round_ends: now.mono.after(STANDBY_ROUND),
            successor_answered: true,
            others_answered: false,
            misses: 0,
            misses_needed: misses_needed.min(STANDBY_MISSES_MAX),
        });
    }

    /// Waits for the successor's `Hello`, and redirects everyone else to the successor.
    pub(super) fn on_standby_link(&mut self, now: Now, up: LinkUp, successor: &Record) {
        if up.remote == successor.instance && up.dial.is_some() {
            return;
        }
        if let Some(standby) = &mut self.standby {
            standby.others_answered = true;
        }
        self.send(up.link, Message::Records(vec![successor.bytes().to_vec().into()]));
        self.close(now, up.link, ByeReason::Idle);
    }

    /// Notes a valid `Hello` from another instance of this identity.
    pub(super) fn on_instance_alive(&mut self, instance: InstanceId) {
        if let Some(standby) = self.standby.as_mut().filter(|s| s.successor == instance) {
            standby.successor_answered = true;
        }
    }

    pub(super) fn standby_deadline(&self) -> Option<Mono> {
        let watching = !self.stopped && self.own.may_resume();
        self.standby.as_ref().filter(|_| watching).map(|standby| standby.round_ends)
    }

    /// Ends a round that is due, then resumes or starts the next round.
    pub(super) fn tick_standby(&mut self, now: Now) {
        if self.standby_deadline().is_none_or(|at| at > now.mono) {
            return;
        }
        let mut targets = self.control_targets(now);
        let Some(standby) = &mut self.standby else { return };
        let alive = std::mem::take(&mut standby.successor_answered);
        let online = std::mem::take(&mut standby.others_answered) || targets.is_empty();
        standby.misses = if online && !alive { standby.misses + 1 } else { 0 };
        standby.round_ends = now.mono.after(STANDBY_ROUND);
        if standby.misses >= standby.misses_needed {
            info!("the newer instance of this identity stopped responding; resuming");
            self.audit_instance(now, "resumed".into(), self.settings.instance);
            self.own.resume(&self.settings);
            self.drained = false;
            return;
        }
        if alive {
            targets.clear();
        }
        let successor = self.own.superseded().and_then(|record| self.route_to_instance(record));
        for target in successor.map(|(target, _)| target).into_iter().chain(targets) {
            self.dial(Goal::Peer(self.me), target);
        }
    }

    /// Picks relays and peers whose reply shows that this host's own network works.
    fn control_targets(&mut self, now: Now) -> Vec<DialTarget> {
        let seeds = (0..self.seeds.len()).flat_map(|index| self.routes_to_seed(now, index));
        let mut routes: Vec<_> = seeds.take(STANDBY_CONTROLS_MAX / 2).collect();
        let mut peers: Vec<_> = self.mutual_peers(now).collect();
        let first = self.rng.token().checked_rem(peers.len() as u64).unwrap_or(0);
        peers.rotate_left(first as usize);
        let room = STANDBY_CONTROLS_MAX - routes.len();
        routes.extend(peers.into_iter().flat_map(|peer| self.routes_to(now, peer)).take(room));
        routes.into_iter().map(|(target, _)| target).collect()
    }
}
