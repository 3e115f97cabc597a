//! Picks which duplicate link to close, so that both sides agree without negotiating.
//!
//! * Between the same endpoints, the older link stays because it may have streams.
//! * A link that streams crowd, or whose dialler has moved, gives way to a confirmed one.
//! * After simultaneous dials, the link dialled by the lower node ID stays.
//! * If one side dialled twice, it closes the later link, since only it knows the order.
//! * A confirmed link between the main doors replaces all other links to that instance.
//!
//! Both links stay while the winner is suspect or silent, because it may be dead. Between the same
//! endpoints, the loser must not be silent either. The choice is repeated once the probe is answered.

use std::collections::BTreeMap;

use homing_types::{InstanceId, Mono, NodeId};

use super::Link;
use crate::io::LinkId;
use crate::limits::{CROSSING, SILENCE_SUSPECT};

/// Selects the redundant links among a peer's authenticated `links`, each with the one that stays in
/// its place. `remote_main` is the peer's main endpoint, if announced.
pub(crate) fn redundant(
    now: Mono,
    links: &[&Link],
    me: NodeId,
    peer: NodeId,
    remote_main: Option<InstanceId>,
) -> BTreeMap<LinkId, LinkId> {
    let mut closed = BTreeMap::new();
    for (i, a) in links.iter().enumerate() {
        for b in &links[i + 1..] {
            if closed.contains_key(&a.id) || closed.contains_key(&b.id) {
                continue;
            }
            let Some((winner, loser)) = order(a, b, me < peer, remote_main) else { continue };
            let mut heard = winner.liveness.heard;
            // A main link that comes up later than the front link is probed at other times.
            if winner.remote == loser.remote
                && winner.local_main == loser.local_main
                && !loser.needs_replacing()
            {
                heard = heard.min(loser.liveness.heard);
            }
            if !winner.liveness.is_suspected() && now.since(heard) < SILENCE_SUSPECT {
                closed.insert(loser.id, winner.id);
            }
        }
    }
    closed
}

/// Returns whether one of the links would be closed if all were known to work.
pub(crate) fn is_undecided(
    links: &[&Link],
    me: NodeId,
    peer: NodeId,
    remote_main: Option<InstanceId>,
) -> bool {
    let mut rest = links.iter().enumerate();
    rest.any(|(i, a)| links[i + 1..].iter().any(|b| order(a, b, me < peer, remote_main).is_some()))
}

/// Returns `(winner, loser)`, or `None` when both may stay or the other side decides.
fn order<'l>(
    a: &'l Link,
    b: &'l Link,
    i_am_smaller: bool,
    remote_main: Option<InstanceId>,
) -> Option<(&'l Link, &'l Link)> {
    if a.remote != b.remote || a.local_main != b.local_main {
        let is_main = |l: &Link| l.local_main && remote_main == Some(l.remote) && l.is_confirmed();
        return match (is_main(a), is_main(b)) {
            (true, false) => Some((a, b)),
            (false, true) => Some((b, a)),
            _ => None,
        };
    }
    if a.needs_replacing() != b.needs_replacing() {
        let (replacement, replaced) = if a.needs_replacing() { (b, a) } else { (a, b) };
        return replacement.is_confirmed().then_some((replacement, replaced));
    }
    let (older, newer) = if a.up_at <= b.up_at { (a, b) } else { (b, a) };
    if newer.up_at.since(older.up_at) >= CROSSING {
        return Some((older, newer));
    }
    match (a.dial, b.dial) {
        (Some(first), Some(second)) => Some(if first < second { (a, b) } else { (b, a) }),
        (Some(_), None) => Some(if i_am_smaller { (a, b) } else { (b, a) }),
        (None, Some(_)) => Some(if i_am_smaller { (b, a) } else { (a, b) }),
        (None, None) => None,
    }
}
