//! Reports rejected attestation evidence as a health condition, on both sides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_api::words;
use homing_control::events::summary;
use homing_core::Agent;
use homing_core::io::{AttestationView, Event, EvidenceStatus};
use homing_home::health::Health;
use homing_types::{Mono, NodeId, Now};

const CODE: &str = "attestation_rejected_peer";
/// The peers that the condition names; the others are counted.
const NAMED_MAX: usize = 3;
/// The minimum time between looks for rejections that ended without a verdict, as in a revocation.
const REVIEW_PAUSE: Duration = Duration::from_secs(1);

/// Watches the verdicts of this agent on its peers.
#[derive(Debug, Default)]
pub struct RejectionWatch {
    /// When to look again; `None` while no peer is rejected.
    due: Option<Mono>,
    rejected: BTreeSet<NodeId>,
}

impl RejectionWatch {
    /// Updates the health condition after an attestation event that may affect it.
    pub fn on_notice(&mut self, event: &Event, agent: &Agent, health: &Health, now: Now) {
        let Event::Attestation { peer, .. } = event else { return };
        let is_rejected =
            || agent.attestation_view(now, *peer).as_ref().and_then(rejection).is_some();
        if !self.rejected.contains(peer) && !is_rejected() {
            return;
        }
        // An update goes through all peers, so many rejections share the one before the next query.
        if self.rejected.len() > NAMED_MAX {
            self.due = Some(now.mono);
        } else {
            self.update(agent, health, now);
        }
    }

    /// Updates the health condition if its next check is due.
    pub fn check(&mut self, agent: &Agent, health: &Health, now: Now) {
        if self.due.is_some_and(|due| due <= now.mono) {
            self.update(agent, health, now);
        }
    }

    fn update(&mut self, agent: &Agent, health: &Health, now: Now) {
        let views = agent.attestation_views(now);
        let rejected: BTreeMap<NodeId, &str> =
            views.iter().filter_map(|view| Some((view.peer, rejection(view)?))).collect();
        let describe = |(peer, reason): (&NodeId, &&str)| {
            format!("{}: {reason}", summary(agent, *peer, now).label())
        };
        health.set_all(CODE, words::abridged(rejected.iter().map(describe), NAMED_MAX).into_iter());
        self.due = (!rejected.is_empty()).then(|| now.mono.after(REVIEW_PAUSE));
        self.rejected = rejected.into_keys().collect();
    }
}

/// Returns why a peer has lost access. A failed check that nothing requires takes none away.
pub(crate) fn rejection(view: &AttestationView) -> Option<&str> {
    match &view.status {
        EvidenceStatus::Rejected(reason) if !view.required.is_empty() => Some(reason),
        _ => None,
    }
}
