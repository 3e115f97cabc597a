//! Merges the answers of several sources into one page of a fleet's roster.

use std::collections::BTreeMap;

use homing_types::fleet::{FleetError, Ledger, Membership};
use homing_types::{NodeId, Now, Record};

use super::directory::has_dropped_out;
use super::limits::EPHEMERAL_GRACE;
use super::wire::Listing;
use crate::io::{Roster, RosterEntry};
use crate::limits::SOFTWARE_CHARS_MAX;

/// The merged answers for one page.
pub(super) struct Page {
    pub(super) after: NodeId,
    pub(super) entries: BTreeMap<NodeId, RosterEntry>,
    pub(super) left: Vec<Membership>,
    /// The position up to which every answer is complete.
    pub(super) next: Option<NodeId>,
    pub(super) sources: usize,
}

impl Page {
    pub(super) fn add(&mut self, mut new: RosterEntry, from_seed: bool) {
        new.presence.software = new.presence.software.as_deref().map(printable);
        if let Some(old) = self.entries.remove(&new.membership.node_id()) {
            if old.membership.from > new.membership.from || new.confirmation.is_none() {
                new.confirmation = old.confirmation.or(new.confirmation);
            }
            new.membership =
                std::cmp::max_by_key(old.membership, new.membership, |m| (m.generation(), m.from));
            new.holds_name &= from_seed || old.holds_name;
            new.record = new.record.into_iter().chain(old.record).max_by(Record::precedence);
            if old.presence.online {
                (new.presence.draining, new.presence.down) =
                    (old.presence.draining, old.presence.down);
            }
            new.presence.online |= old.presence.online;
            new.presence.last_seen = new.presence.last_seen.max(old.presence.last_seen);
            new.presence.moved = new.presence.moved.max(old.presence.moved);
            new.presence.software = new.presence.software.or(old.presence.software);
        }
        self.entries.insert(new.membership.node_id(), new);
    }

    pub(super) fn finish(self, now: Now) -> Roster {
        let Self { entries, left, next, sources, .. } = self;
        let listed = entries.into_values().filter(|entry| {
            next.is_none_or(|next| entry.membership.node_id() <= next)
                && !left.contains(&entry.membership)
                && !is_long_offline(now, entry)
        });
        Roster { entries: listed.collect(), next, sources }
    }
}

/// Returns whether a listed member is valid, can return or has dropped out. A pending confirmation
/// is not checked, because a list grants nothing.
pub(super) fn is_listed(
    now: Now,
    ledger: &Ledger,
    membership: &Membership,
    listing: &Listing,
) -> bool {
    match ledger.check(now.wall, membership) {
        Ok(()) => true,
        Err(FleetError::Removed { .. }) => false,
        Err(_) if membership.is_ephemeral() => false,
        Err(_) => {
            listing.pending.is_some()
                || ledger.can_return(now.wall, membership)
                || has_dropped_out(now.wall, ledger, membership)
        }
    }
}

/// Returns whether an ephemeral member has been disconnected for too long to be listed.
pub(super) fn is_long_offline(now: Now, entry: &RosterEntry) -> bool {
    let last_sign = entry.presence.last_seen.map(|seen| seen.max(entry.membership.from));
    entry.membership.is_ephemeral()
        && !entry.presence.online
        && last_sign.is_some_and(|at| now.wall.since(at) > EPHEMERAL_GRACE)
}

/// Sanitises a reported program version for display.
pub(super) fn printable(software: &str) -> String {
    software.chars().filter(|c| !c.is_control()).take(SOFTWARE_CHARS_MAX).collect()
}
