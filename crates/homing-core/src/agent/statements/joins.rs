//! Puts the grants from before a join under the fleet's policy, for good.
//!
//! A membership can end, be forgotten or be left out by its holder, and the full grant must not
//! return then. So the agent signs the grant again as one that narrows. Both sides store that, and
//! it survives whatever a statement survives. What was signed only for a share is reset instead.

use std::collections::BTreeSet;

use homing_types::NodeId;
use homing_types::statement::SignedStatement;
use tracing::{info, warn};

use super::Statements;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::protocols::fleets::FleetState;
use crate::fleets::limits::REPEATS_MAX;
use crate::message::LookupKey;
use crate::trust::Terms;

impl Context<'_, Statements> {
    /// Narrows each consent whose peer has become a fellow member.
    ///
    /// No floor is raised. A record has room for few, and those are needed for the owner's decisions.
    pub(super) fn narrow_after_joins(&mut self, peers: &BTreeSet<NodeId>) {
        if !self.fleets.has_joined() || !self.is_active() {
            return;
        }
        let now = self.now;
        let ours = peers.iter().filter_map(|peer| self.statements.trust.pair(*peer)?.ours.as_ref());
        let narrow = |old: &SignedStatement| {
            let access = self.access(now, old.to);
            if access.has_outlived(old) {
                self.sign(old.to, Terms::reset()).ok()
            } else if old.consents(now) && access.has_joined_under(old) {
                old.narrowed(&self.key).ok()
            } else {
                None
            }
        };
        let narrowed: Vec<_> = ours.filter_map(narrow).collect();
        let peers: Vec<_> = narrowed.iter().map(|statement| statement.to).collect();
        self.keep(narrowed, None);
        for peer in peers {
            info!(peer = %peer.fmt_short(), "the fleet's policy now applies to an earlier grant");
            let state = self.statements.trust.state(now, peer);
            self.audit_trust(peer, state, state);
            self.emit(Change::GrantNarrowed(peer));
        }
    }
}

impl Context<'_, FleetState> {
    /// Asks this agent's fleets whether the holder of a full grant is a member. The holder has a
    /// reason not to say so itself.
    pub(crate) fn look_up_grantee(&mut self, peer: NodeId) {
        if self.has_full_consent(peer) && self.fleets.has_joined() {
            self.look_up_member(&LookupKey::NodeId(peer));
        }
    }

    /// Checks the full grants when there is a new policy or relay, and logs those that exceed
    /// the policy.
    pub(crate) fn review_grants(&mut self) {
        let peers = self.statements.trust.iter().map(|(peer, _)| peer);
        let peers: Vec<_> = peers.filter(|peer| self.has_full_consent(*peer)).collect();
        // A relay limits requests. The other peers are looked up when they next connect.
        for peer in peers.iter().take(REPEATS_MAX) {
            self.look_up_grantee(*peer);
        }
        for peer in peers {
            if self.access(self.now, peer).ours_exceeds_policy() {
                warn!(peer = %peer.fmt_short(), "a grant goes beyond the fleet's policy; see `homing doctor`");
            }
        }
    }

    fn has_full_consent(&self, peer: NodeId) -> bool {
        let ours = self.statements.trust.pair(peer).and_then(|pair| pair.ours.as_ref());
        ours.is_some_and(|ours| ours.consents(self.now) && !ours.is_within_policy())
    }
}
