//! The health items about a working key and its replacement.

use homing_api::{ApiError, HOMING, words};
use homing_core::Agent;
use homing_core::io::Event;
use homing_core::view::KeyView;
use homing_home::health::Health;
use homing_home::home::Home;
use homing_home::identity_file;
use homing_os::{boxed, disk};
use homing_types::Generation;

use crate::agent::AgentHandle;

/// The file in the home that holds a missed epoch.
const EPOCH_FILE: &str = "key-epoch";

/// Saves a missed epoch as soon as the agent sees it, because peers may never show it again.
pub struct EpochWatch {
    home: Home,
    seen: Option<Generation>,
}

impl EpochWatch {
    /// Creates a watch for this home that has not seen an epoch yet.
    pub fn new(home: Home) -> Self {
        Self { home, seen: None }
    }

    /// Looks for a new epoch, and returns the blocking work that saves it.
    pub fn check(&mut self, agent: &Agent) -> Option<Box<dyn FnOnce() + Send>> {
        let missed = agent.missed_epoch();
        if missed <= self.seen {
            return None;
        }
        self.seen = missed;
        let home = self.home.clone();
        Some(Box::new(move || {
            keep_latest_epoch(missed, &home);
        }))
    }
}

/// Reports a run that a later key or a retirement has ended. Returns whether `event` says that.
pub fn report_end(event: &Event, agent: &Agent, health: &Health) -> bool {
    matches!(event, Event::Superseded { .. }) && set_ended(&agent.key(), health)
}

fn set_ended(view: &KeyView, health: &Health) -> bool {
    let Some(later) = &view.replaced_by else { return false };
    health.set("key_retired", later.is_retirement(), String::new);
    health.set("key_replaced", !later.is_retirement(), String::new);
    health.clear("identity_in_use");
    true
}

/// Updates the items. Their readers call this, so it costs nothing while the agent is idle.
#[boxed]
pub async fn check(agent: &AgentHandle, health: &Health, home: &Home) -> Result<(), ApiError> {
    let view = agent.query(Agent::key).await?;
    set_ended(&view, health);
    let waiting = [(view.statements.len(), "peer"), (view.memberships.len(), "fleet")];
    let waiting = waiting.into_iter().filter(|(count, _)| *count > 0);
    health.set_all("key_unconfirmed", waiting.map(|(count, noun)| words::count(count, noun)));
    let remedy = |epoch| format!("issue another: {HOMING} key issue --root FILE --epoch {epoch}");
    health.set_all("key_epoch_missed", missed_epoch(&view, home).into_iter().map(remedy));
    let running = Generation::of(view.certificate.as_ref());
    let is_newer = identity_file::load(&home.identity())
        .is_ok_and(|key| key.node_id() == agent.node_id && key.generation() > running);
    health.set("key_not_in_use", is_newer, String::new);
    Ok(())
}

/// Returns the epoch of a theft that the running key lacks, seen in this run or an earlier one.
pub fn missed_epoch(view: &KeyView, home: &Home) -> Option<Generation> {
    let own = view.certificate.as_ref()?.epoch();
    keep_latest_epoch(view.missed_epoch, home).filter(|epoch| *epoch > own)
}

/// Saves `seen` if it is later than the saved epoch, and returns the later of the two.
fn keep_latest_epoch(seen: Option<Generation>, home: &Home) -> Option<Generation> {
    let path = home.dir().join(EPOCH_FILE);
    let saved =
        std::fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()).map(Generation);
    if let Some(seen) = seen.filter(|seen| Some(*seen) > saved) {
        // After a failure, the next reader of the key's health tries again.
        let _ = disk::replace_file(&path, seen.to_string().as_bytes());
    }
    saved.max(seen)
}
