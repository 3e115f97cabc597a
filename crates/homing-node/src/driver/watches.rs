//! Keeps the health items and files up to date that follow from the core's state.
//!
//! The driver calls these for every input, so each costs a comparison unless its time has come.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_audit::rejections::RejectionWatch;
use homing_control::events::Events;
use homing_control::key_watch::{self, EpochWatch};
use homing_control::reference_watch::ReferenceWatch;
use homing_core::{Agent, Event};
use homing_discovery::dht::watch::{DhtWatch, report_isolation};
use homing_expose::missing::Missing;
use homing_home::health::Health;
use homing_types::{Mono, Now, Rank};

use super::disk::Disk;
use crate::node::Shared;
use crate::restrictions::report_losses;

/// The least time between reviews, each of which may go through all pinned names.
const REVIEW_PAUSE: Duration = Duration::from_millis(250);

/// What the driver watches in the core.
pub(super) struct Watches {
    health: Arc<Health>,
    events: Arc<Events>,
    dht: DhtWatch,
    epoch: EpochWatch,
    references: ReferenceWatch,
    rejections: RejectionWatch,
    missing: Arc<Missing>,
    is_sandboxed: Arc<AtomicBool>,
    /// The rank of the last returned record that was considered for `missing`.
    returned: Option<Rank>,
    next_review: Mono,
}

impl Watches {
    pub(super) fn new(node: &Shared) -> Self {
        Self {
            health: node.health.clone(),
            events: node.events.clone(),
            dht: DhtWatch::default(),
            epoch: EpochWatch::new(node.home.clone()),
            references: ReferenceWatch::default(),
            rejections: RejectionWatch::default(),
            missing: node.exposures.missing.clone(),
            is_sandboxed: node.dialer.is_sandboxed.clone(),
            returned: None,
            next_review: Mono::default(),
        }
    }

    /// Queues what must be saved before the next transaction replaces the record that has shown it.
    pub(super) fn save(&mut self, agent: &Agent, disk: &mut Disk) {
        if let Some(save) = self.epoch.check(agent) {
            disk.add_job(Box::new(move || {
                save();
                None
            }));
        }
        if let Some(record) = agent.returned_record()
            && self.returned.replace(record.rank()) != Some(record.rank())
            && (agent.predecessor_record().is_some() || self.missing.awaits(record))
        {
            let missing = self.missing.clone();
            let record = record.clone();
            disk.add_job(Box::new(move || {
                missing.compare(&record);
                None
            }));
        }
    }

    /// Samples the DHT and the references, whose own timers keep this running.
    pub(super) fn sample(&mut self, now: Now, agent: &Agent) {
        self.is_sandboxed.store(agent.is_sandboxed(), Ordering::Relaxed);
        if let Some(view) = self.dht.check(agent, now) {
            self.health.on_dht(&view);
            report_isolation(&view, agent, &self.health);
            self.dht.report_changes(&view, &self.events);
        }
        self.references.check(agent, &self.health, now);
    }

    /// Clears the items whose cause is gone, before a query that may be about to show them.
    pub(super) fn review(&mut self, now: Now, agent: &Agent) {
        if self.next_review <= now.mono {
            self.next_review = now.mono.after(REVIEW_PAUSE);
            self.health.review(agent, now);
        }
        report_losses(agent, &self.health, now);
        self.rejections.check(agent, &self.health, now);
    }

    /// Makes the next query see the effect of a user's change.
    pub(super) fn review_soon(&mut self) {
        self.next_review = Mono::default();
    }

    pub(super) fn on_notice(&mut self, now: Now, event: &Event, agent: &Agent) {
        if !key_watch::report_end(event, agent, &self.health) {
            self.health.on_notice(event);
        }
        self.rejections.on_notice(event, agent, &self.health, now);
    }
}
