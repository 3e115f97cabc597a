//! Applies what time and memberships do to the statements.

use std::collections::BTreeSet;
use std::mem::{replace, take};

use homing_types::NodeId;

use super::Statements;
use crate::agent::context::Context;
use crate::agent::touched::Touched;
use crate::io::TrustState;
use crate::links::set_member;

impl Statements {
    /// Returns whether any peer is trusted without being a member.
    pub(crate) fn has_pairwise(&self) -> bool {
        !self.pairwise.is_empty()
    }
}

impl Context<'_, Statements> {
    pub(super) fn review(&mut self) {
        let peers = self.take_due_peers();
        self.narrow_after_joins(&peers);
        self.reissue_future_statements(&peers);
        self.drop_ended_loans(&peers);
        for peer in &peers {
            self.announce(*peer);
            let is_pending = self.statements.trust.state(self.now, *peer) == TrustState::Pending;
            let is_pairwise = self.is_pairwise(*peer);
            set_member(&mut self.own().pending, *peer, is_pending);
            set_member(&mut self.own().pairwise, *peer, is_pairwise);
        }
        self.flag_namesakes(peers);
        if crate::work::may_scan(self.connections.links.len()) {
            for (_, pair) in self.statements.trust.iter() {
                assert_eq!(pair.announced, Some(pair.state(self.now)), "an expiry was missed");
            }
        }
    }

    /// Returns the peers with a statement that has expired, or that something has happened to.
    fn take_due_peers(&mut self) -> BTreeSet<NodeId> {
        let now = self.now.wall;
        let Statements { trust, touched, reviewed_at, .. } = self.own();
        let Touched { mut peers, everyone } = take(touched);
        let last = replace(reviewed_at, now);
        // A clock that was set back can revive or misdate any statement.
        if everyone || now < last {
            return trust.iter().map(|(peer, _)| peer).collect();
        }
        peers.retain(|peer| trust.pair(*peer).is_some());
        let expired = trust.expiries_after(last).take_while(|(end, _)| *end <= now);
        peers.extend(expired.map(|(_, peer)| peer));
        peers
    }

    /// Reissues statements that were signed while the clock was ahead, because peers would reject
    /// them. Their lifetimes are preserved.
    fn reissue_future_statements(&mut self, peers: &BTreeSet<NodeId>) {
        if self.is_active() {
            let is_misdated = |peer: &NodeId| {
                self.statements.trust.pair(*peer).is_some_and(|pair| pair.is_misdated(self.now))
            };
            let misdated = peers.iter().copied().filter(is_misdated);
            let renewed = misdated.filter_map(|peer| self.reissue(peer)).collect();
            self.keep(renewed, None);
        }
    }
}
