//! Remembers which peers lag. A busy peer is slow on all its links, and on the next one too.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::Connections;
use crate::agent::context::Context;
use crate::deadlines::Deadlines;
use crate::io::{DialId, LinkId};
use crate::limits::LAG_MIN;
use crate::links::liveness::Lag;

/// From this many lagging peers, if they are a quarter of those in use, the queue is on this side.
const LAGGING_MIN: usize = 8;
/// A dial and its `Hello` take two round trips, which is less than this on any usual path.
const DIAL_SLOW: Duration = LAG_MIN.saturating_mul(3);

/// The latest lag of each admitted peer, or at a relay of each member.
#[derive(Default)]
pub(crate) struct Lags {
    latest: BTreeMap<NodeId, Lag>,
    ends: Deadlines<NodeId>,
}

impl Lags {
    pub(crate) fn of(&self, now: Mono, peer: NodeId) -> Option<Lag> {
        self.latest.get(&peer).copied().filter(|lag| now < lag.ends())
    }

    fn note(&mut self, now: Mono, peer: NodeId, lag: Lag) {
        for gone in self.ends.take_due(now) {
            self.latest.remove(&gone);
        }
        self.latest.insert(peer, lag);
        self.ends.set(peer, Some(lag.ends()));
    }
}

impl Context<'_, Connections> {
    /// Returns whether a peer's lags and probes may slow this agent's verdicts, which a stranger's
    /// must not. A relay admits no member, yet they show when its own queue is long.
    pub(super) fn counts_as_load(&self, peer: NodeId) -> bool {
        self.is_admitted(peer)
            || (self.settings.public && self.fleets.machine.claims_of(peer).next().is_some())
    }

    /// Takes a member's slow handshake for a lag, because a new link has no other measurement.
    pub(super) fn time_dial(&mut self, dial: DialId, peer: NodeId) {
        let now = self.now.mono;
        let took = self.dialer.start_of(dial).map_or(Duration::ZERO, |began| now.since(began));
        if took > DIAL_SLOW && self.fleets.is_contact(peer) {
            self.note_lag(peer, Lag { at: now, took: took / 2 });
        }
    }

    fn note_lag(&mut self, peer: NodeId, lag: Lag) {
        let now = self.now.mono;
        let Connections { lags, schedule, stalled_at, .. } = self.own();
        lags.note(now, peer, lag);
        // Packets can queue in the transport while the core is on time.
        if lags.latest.len() >= LAGGING_MIN.max(schedule.pace / 4) {
            *stalled_at = Some(lag.at).max(*stalled_at);
        }
    }

    /// Makes a link, its peer and the peer's other links agree on the latest lag.
    pub(super) fn share_lag(&mut self, id: LinkId) {
        let now = self.now.mono;
        let Some(link) = self.connections.links.link(id) else { return };
        let Some(proven) = link.proven else { return };
        let peer = proven.peer;
        let own = link.liveness.lagged.filter(|lag| now < lag.ends());
        let known = self.connections.lags.of(now, peer);
        let Some(lag) = own.max(known).filter(|_| own != known) else { return };
        if proven.public && self.dialer.is_seed(peer) {
            let at = &mut self.own().relay_lagged_at;
            *at = Some(lag.at).max(*at);
        }
        if own > known && self.counts_as_load(peer) {
            self.note_lag(peer, lag);
        }
        for id in self.connections.links.ids_of(peer) {
            if let Some(link) = self.link_mut(id) {
                link.liveness.lagged = Some(lag).max(link.liveness.lagged);
            }
        }
    }
}
