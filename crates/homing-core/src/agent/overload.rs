//! Tells a peer that is slow from one that is gone.
//!
//! Silence counts against a peer only if it has had its chance to answer, and nothing shows that
//! this agent, a relay or the peer itself is behind with its work.

use homing_types::{Mono, Name, NodeId, Now, RelayRef};

use super::connections::crowd_delay;
use super::dialer::{self, Seed, SeedTarget};
use super::protocols::fleets;
use super::state::State;
use crate::io::Failure;
use crate::limits::{
    BUSY_MAX, BUSY_MEMORY, DIAL_CHANCE, IN_FLIGHT_MAX, LAG_MIN, SILENCE_PROBE, SUCCESSOR_WAIT,
};
use crate::links::Link;
use crate::links::liveness::Lag;
use crate::links::redial::{Goal, Redial};
use crate::message::LookupKey;

/// The failures that one hanging dial adds up to. After that, a relay's node is not waited for.
const JOIN_FAILURES_MAX: u32 = 6;

/// Returns whether a sign from `at` bears on a wait that began at `since`.
fn is_recent(now: Mono, since: Mono, at: Option<Mono>) -> bool {
    at.is_some_and(|at| at > since.after(IN_FLIGHT_MAX) && now.since(at) < BUSY_MEMORY)
}

/// Returns whether this agent itself has just been behind with its work.
/// Test: `a_caller_that_is_behind_keeps_its_dials_until_it_has_caught_up`.
pub(super) fn is_behind(state: &State) -> bool {
    state.connections.stalled_at.is_some_and(|at| state.now.mono.since(at) < BUSY_MEMORY)
}

/// Returns whether a link will soon turn out to be slow or dead. Until then, nobody is heard on it.
pub(super) fn is_overdue(now: Mono, link: &Link) -> bool {
    let overdue = link.liveness.rtt.unwrap_or_default() + LAG_MIN;
    link.liveness.unanswered_probe().is_some_and(|at| now.since(at) > overdue)
}

/// Returns whether this agent or its relay has been behind with its work `since` then.
/// Tests: `a_peer_is_offline_only_once_this_agent_has_caught_up` for this agent, and
/// `a_slow_relay_is_not_asked_the_same_again_at_once` for an overdue relay.
pub(super) fn is_congested(state: &State, now: Mono, since: Mono) -> bool {
    let connections = &state.connections;
    // A relay that lags is probed less often, so its next late answer may come after the wait.
    let is_slow = |link: &Link| {
        link.liveness.lagged.is_some_and(|lag| may_last(now, lag))
            && !link.liveness.has_caught_up(since)
    };
    let relays = state.dialer.seed_peers().filter(|peer| connections.is_public(*peer));
    let mut relays = relays.filter_map(|peer| connections.best_link(peer)).peekable();
    is_recent(now, since, connections.stalled_at)
        || is_recent(now, since, connections.relay_lagged_at)
        || (relays.peek().is_some() && relays.all(|link| is_overdue(now, link) || is_slow(link)))
}

/// Returns whether to leave a relay alone with what can wait, because it is behind or has a crowd.
/// Test: `a_crowded_relay_may_take_back_its_verdict_while_an_introduction_is_under_way`.
pub(super) fn spares_relay(state: &State, now: Mono, since: Mono) -> bool {
    let mut seeds = state.dialer.seed_peers().filter_map(|peer| state.connections.best_link(peer));
    seeds.any(|link| !link.liveness.pace.is_zero() || !link.liveness.lag(now).is_zero())
        || is_congested(state, now, since)
}

/// Returns whether such a relay will tell of a member's stop or move without being asked.
pub(super) fn leaves_to_relay(state: &State, now: Mono, peer: NodeId) -> bool {
    fleets::is_vouched_for(state, peer) && spares_relay(state, now, now)
}

/// Returns whether to do nothing about a hub that has just stopped, until the relay sends its next
/// record. The dials and questions of all its callers would keep the successor from that relay.
/// Tests: `a_hub_that_has_stopped_is_left_alone_until_it_is_back_or_overdue` and
/// `a_hub_that_has_stopped_unseen_is_not_dialled_again_in_a_congestion`.
pub(super) fn awaits_hub(state: &State, now: Mono, peer: NodeId) -> bool {
    let Some(door) = state.connections.doors.get(&peer).filter(|door| door.had_crowd) else {
        return false;
    };
    let is_congested = is_congested(state, now, door.stopped_at.unwrap_or_default());
    let is_awaited = match door.stopped_at {
        Some(at) => now.since(at) < if is_congested { BUSY_MAX } else { SUCCESSOR_WAIT },
        // A caller whose link had closed as idle has only the relay's word, which has no date.
        None => is_congested && state.fleets.machine.is_reported_stopped(peer),
    };
    is_awaited
        && !state.connections.links.is_connected(peer)
        && state.dialer.seed_peers().any(|seed| state.connections.is_public(seed))
}

/// Returns whether an introduction through a busy relay is under way. That outweighs the relay's word
/// that the host has stopped, because the host's answer to its probe may only be in a queue.
/// Test: `a_crowded_relay_may_take_back_its_verdict_while_an_introduction_is_under_way`.
pub(super) fn awaits_welcome(state: &State, now: Mono, host: NodeId) -> bool {
    state.introductions.is_under_way(host) && spares_relay(state, now, now)
}

/// Returns whether no seed is linked, but one is about to be.
pub(super) fn awaits_seed(state: &State) -> bool {
    awaits_relay(state, |seed, relay, redial| {
        let is_connected = state.instance.relays().iter().any(|own| own.is_same_relay(relay));
        // A relay that is known to have a node is also waited for between two dials.
        is_connected && (seed.peer.is_some() || !redial.is_idle())
    })
}

/// Returns whether no seed is linked, and a relay has neither answered nor refused since the start.
/// Test: `a_new_member_calls_neither_a_name_nor_a_tag_unknown_before_its_relay_has_spoken`.
pub(super) fn awaits_first_seed(state: &State) -> bool {
    awaits_relay(state, |seed, _, redial| seed.peer.is_none() && redial.refused_at.is_none())
}

/// Returns whether a member has no link to any relay, and so cannot tell who else is in its fleet.
pub(super) fn is_cut_off(state: &State, fleet: Option<&Name>) -> bool {
    let is_linked = |seed: &Seed| dialer::is_reached(state, Goal::Seed(seed.id));
    let machine = &state.fleets.machine;
    // The relay that is linked may be another fleet's.
    let has_no_seed = |id| machine.ids(None).nth(1).is_some() && !machine.has_seed(id);
    state.has_relay_node()
        && machine.ids(fleet).any(|id| {
            (has_no_seed(id) || !state.dialer.seeds.iter().any(is_linked))
                && state.expects_carrier(id)
        })
}

/// Ends such a member's wait for a name or tag.
pub(super) fn relay_unreachable(sought: &dyn std::fmt::Display) -> Failure {
    Failure::Timeout { what: format!("news of {sought} while the fleet's relay is unreachable") }
}

fn awaits_relay(state: &State, is_expected: impl Fn(&Seed, &RelayRef, &Redial) -> bool) -> bool {
    let is_coming = |seed: &Seed| {
        let SeedTarget::Relay(relay) = &seed.target else { return false };
        let Some(redial) = state.dialer.goals.get(&Goal::Seed(seed.id)) else { return true };
        !redial.attempted
            || (redial.failures() < JOIN_FAILURES_MAX && is_expected(seed, relay, redial))
    };
    let seeds = &state.dialer.seeds;
    state.is_active()
        && !seeds.iter().any(|seed| dialer::is_reached(state, Goal::Seed(seed.id)))
        && seeds.iter().any(is_coming)
}

/// Returns whether an answer on a link is late because of overload.
/// Test: `a_peer_whose_transport_responds_keeps_its_link_but_not_for_ever`.
pub(super) fn is_delayed(state: &State, now: Mono, link: &Link, since: Mono) -> bool {
    is_recent(now, since, link.liveness.lagged_at())
        || is_recent(now, since, link.proven.map(|proven| proven.at))
        || is_recent(now, since, state.connections.stalled_at)
        || (link.relayed && is_congested(state, now, since))
}

fn may_last(now: Mono, lag: Lag) -> bool {
    lag.took >= LAG_MIN && now.since(lag.at) < BUSY_MEMORY + lag.grace()
}

/// Returns whether a wait for a peer that began at `since` is worth continuing.
/// Test, for a member that has restarted: `no_call_fails_while_a_relay_is_late_with_news_of_the_hub`.
pub(super) fn is_busy(state: &State, now: Mono, peer: NodeId, since: Mono) -> bool {
    if fleets::has_just_restarted(state, now, peer) {
        return true;
    }
    let links = &state.connections.links;
    if links.is_connected(peer) {
        return links.of(peer).any(|link| {
            is_recent(now, since, Some(link.liveness.heard)) || is_delayed(state, now, link, since)
        });
    }
    let is_returning = |id| state.fleets.machine.is_crowd_returning(id);
    is_congested(state, now, since)
        || awaits_seed(state)
        || awaits_hub(state, now, peer)
        || fleets::awaits_stand_in(state, Some(&LookupKey::NodeId(peer)))
        || state.fleets.machine.claims_of(peer).any(|it| is_returning(it.fleet()))
        || is_dialling(state, now, peer, since)
}

/// Returns whether a linked peer has had no probe to answer during a long wait, or still has time
/// for it. In a crowd, a link is probed only every few seconds.
/// Test: `a_peer_is_not_silent_before_it_has_been_asked`.
pub(super) fn is_unasked(state: &State, now: Mono, peer: NodeId, since: Mono) -> bool {
    let Some(link) = state.connections.best_link(peer).filter(|link| !link.brief) else {
        return false;
    };
    let is_young = |sent: Mono| now.since(sent) < SILENCE_PROBE * 3 / 4 + crowd_delay(state, link);
    now.since(since) >= 2 * SILENCE_PROBE && link.liveness.unanswered_probe().is_none_or(is_young)
}

/// Returns whether a peer has spoken during a wait, even if only to close its link. Its relay may
/// not have said yet whether a successor follows.
/// Test: `a_peer_that_has_closed_its_link_during_a_wait_gets_one_more_period`.
pub(super) fn was_heard(state: &State, now: Now, peer: NodeId, since: Mono) -> bool {
    let window = now.mono.since(since.after(IN_FLIGHT_MAX)).min(BUSY_MEMORY);
    state.connections.last_seen.get(&peer).is_some_and(|at| now.wall.since(*at) < window)
}

/// Returns whether a peer's dial has not had its chance yet, or is known to lead to a running peer.
/// Test, for the relay's word: `no_call_fails_while_a_relay_is_late_with_news_of_the_hub`.
fn is_dialling(state: &State, now: Mono, peer: NodeId, since: Mono) -> bool {
    let Some(redial) = state.dialer.goals.get(&Goal::Peer(peer)) else { return false };
    let began_late =
        is_recent(now, since, Some(redial.began)) && now.since(redial.began) < DIAL_CHANCE;
    // A member that runs may also refuse us, and waiting does not change that.
    let is_refused = is_recent(now, since, redial.refused_at)
        && redial.dials().all(|(_, began)| now.since(began) < LAG_MIN);
    state.dialer.is_queued(peer)
        || is_recent(now, since, redial.overloaded_at)
        || (!is_refused
            && (began_late
                || state.dialer.is_answered(redial)
                || state.introductions.may_be_back(peer)
                || awaits_welcome(state, now, peer)
                || fleets::is_vouched_for(state, peer)))
}
