//! Looks again for the records that clients have asked for, and that came from the network.
//!
//! Gossip does not reach every agent, and a record is valid for a day. An entity is looked up every
//! [`INTERVAL_MIN`] while clients ask for it, and less often the longer they have not.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{Mono, NodeId};
use parking_lot::Mutex;

use super::{App, clock, role};
use crate::entity::Status;

const INTERVAL_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The agents that are watched. The one that was asked for longest ago gives way.
const WATCHED_MAX: usize = 1_024;
/// The lookups that run at once, which bounds the traffic whatever clients ask for.
const LOOKUPS_MAX: usize = 16;

/// The agents that are looked up again.
#[derive(Default)]
pub(super) struct Refreshes(Mutex<State>);

#[derive(Default)]
struct State {
    watched: BTreeMap<NodeId, Watch>,
    running: usize,
}

#[derive(Clone, Copy)]
struct Watch {
    asked: Mono,
    /// When the last lookup began, if there was one.
    checked: Option<Mono>,
}

impl Watch {
    fn is_due(self, now: Mono) -> bool {
        let interval = (now.since(self.asked) / 4).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.checked.is_none_or(|at| now.since(at) >= interval)
    }
}

impl Refreshes {
    /// Notes that a client has asked for an agent, which was looked up for it if `is_fresh`.
    pub(super) fn note(&self, now: Mono, agent: NodeId, is_fresh: bool) {
        let watched = &mut self.0.lock().watched;
        let checked = is_fresh.then_some(now);
        watched.entry(agent).or_insert(Watch { asked: now, checked }).asked = now;
        if watched.len() > WATCHED_MAX
            && let Some((&oldest, _)) = watched.iter().min_by_key(|(_, watch)| watch.asked)
        {
            watched.remove(&oldest);
        }
    }

    fn pop_due(&self, now: Mono) -> Option<NodeId> {
        let State { watched, running } = &mut *self.0.lock();
        let due = watched.iter_mut().filter(|(_, it)| *running < LOOKUPS_MAX && it.is_due(now));
        let (agent, watch) = due.min_by_key(|(_, watch)| watch.checked)?;
        watch.checked = Some(now);
        *running += 1;
        Some(*agent)
    }
}

/// Starts the lookups that are due.
pub(super) fn start_due(app: &App) {
    while let Some(agent) = app.refreshes.pop_due(clock::mono()) {
        let app = app.clone();
        tokio::spawn(async move {
            let goes_on = refresh(&app, agent).await;
            let mut state = app.refreshes.0.lock();
            state.running -= 1;
            if !goes_on {
                state.watched.remove(&agent);
            }
        });
    }
}

/// Stores an agent's newer record if there is one. Returns whether it is still worth watching.
async fn refresh(app: &App, agent: NodeId) -> bool {
    let Ok(stored) = app.storage.entity(&agent).await else { return true };
    let Some(stored) = stored.filter(|it| it.status(clock::now()) != Status::Expired) else {
        return false;
    };
    if let Some(record) = app.network.newer_record(&stored.record).await
        && let Err(problem) = role::store(app, record, stored.source).await
    {
        tracing::debug!(peer = %agent.fmt_short(), ?problem, "cannot store a newer record");
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_looked_up_less_often_until_a_client_asks_again() {
        let (refreshes, agent) = (Refreshes::default(), NodeId([1; 32]));
        let at = |seconds| Mono::default().after(Duration::from_secs(seconds));
        refreshes.note(at(0), agent, true);
        let due = [9, 10, 11, 400, 420].map(|seconds| refreshes.pop_due(at(seconds)).is_some());
        assert_eq!(due, [false, true, false, true, false]);
        refreshes.note(at(420), agent, false);
        assert_eq!(refreshes.pop_due(at(420)), Some(agent));
    }
}
