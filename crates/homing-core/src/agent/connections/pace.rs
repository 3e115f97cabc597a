//! Keeps the probes that a node receives within the same budget as those that it sends.
//!
//! Each of a hub's peers has few links, and would probe it at the fast rate. So the hub tells them
//! its *pace*. Together they still notice its end at once, and its relay then tells the others.

use std::time::Duration;

use super::Connections;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::io::LinkId;
use crate::limits::{PACE_MAX, PROBER_MEMORY, RELAY_CROWD_MIN, SILENCE_PROBE};
use crate::links::Link;
use crate::links::liveness::probe_after;
use crate::message::Message;

/// Returns the silence that each peer should allow this agent.
/// Test: `a_crowd_shares_one_budget_of_probes_and_still_misses_its_host`.
fn own_pace(state: &State) -> Duration {
    let Connections { schedule, probers, .. } = &state.connections;
    let linked = schedule.pace.max(probers.keys().len());
    probe_after(linked + state.introductions.queued()).min(PACE_MAX)
}

/// Returns that, unless the fast rate will do.
pub(super) fn crowd_pace(state: &State) -> Option<Duration> {
    Some(own_pace(state)).filter(|pace| *pace > SILENCE_PROBE)
}

/// Returns the milliseconds to tell the peers. A large relay that needs no pace announces zero, so
/// that its members know of the crowd before their first burst.
pub(super) fn to_announce(state: &State) -> Option<u32> {
    let millis = crowd_pace(state).map(|pace| pace.as_millis() as u32);
    millis.or(is_large_relay(state).then_some(0))
}

pub(super) fn is_large_relay(state: &State) -> bool {
    state.settings.public && state.connections.links.len() >= RELAY_CROWD_MIN
}

/// Returns how much later an answer may come because of a crowd at either end of a link.
pub(crate) fn crowd_delay(state: &State, link: &Link) -> Duration {
    own_pace(state).max(link.liveness.pace).saturating_sub(SILENCE_PROBE)
}

impl Context<'_, Connections> {
    pub(crate) fn on_ping(&mut self, id: LinkId, token: u64) {
        self.send(id, Message::Pong(token));
        let now = self.now.mono;
        let Some(link) = self.link_mut(id) else { return };
        let Some(peer) = link.peer() else { return };
        let previous = link.liveness.probed_by_peer.replace(now);
        // Neither idle links nor strangers may make an agent's peers slower to miss it.
        let is_in_use = previous.is_some_and(|at| now.since(at) < PROBER_MEMORY);
        if is_in_use && self.counts_as_load(peer) {
            self.own().probers.set(id, Some(now.after(PROBER_MEMORY)));
        }
        self.own().probers.take_due(now);
        if let Some(millis) = to_announce(self) {
            self.send(id, Message::Pace(millis));
        }
    }

    pub(crate) fn on_pace(&mut self, id: LinkId, millis: u32) {
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id) {
            link.liveness.set_pace(now, millis);
        }
    }
}
