//! Decides when a member turns to a stand-in, and which.
//!
//! Losing the relay starts nothing. A member links to one stand-in in the relay's place:
//!
//! | if it | then |
//! |---|---|
//! | has a call that the relay leaves waiting | after a second |
//! | has started, woken or moved, or has a notice to pass on | at once |
//! | works with other members, who could be removed | once a restart of the relay would be over: 4 s in a small fleet |
//! | has lost a member and has no link left, so that it may have moved | at once |
//! | is called by a member, although it has reached no stand-in | at once |
//! | is idle | after a minute or two |
//!
//! It tries them in *rounds*, because behind NATs it may reach none. A stand-in links to all others. A
//! member on a new host knows none yet, and tries the addresses in its token.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use homing_types::fleet::FleetId;
use homing_types::ip::is_public;
use homing_types::limits::DIRECT_ADDRESSES_MAX;
use homing_types::{Mono, NodeId, Wall};

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::locality::own_addresses;
use crate::agent::state::State;
use crate::agent::{instance, overload};
use crate::deadlines::Deadlines;
use crate::fleets::limits::{
    CATCH_UP_SOURCES, STAND_IN_AFTER, STAND_IN_HEAD_START, STAND_IN_IDLE, STAND_IN_ROUND,
};
use crate::fleets::wire::Addresses;
use crate::fleets::{Need, choose_for_token, return_spread};
use crate::io::{DialTarget, Output};
use crate::limits::DIAL_STALE;
use crate::links::redial::Goal;
use crate::message::LookupKey;

/// This member's dealings with stand-ins.
#[derive(Default)]
pub(super) struct StandIns {
    rounds: BTreeMap<FleetId, Rounds>,
    /// The stand-ins to be linked with.
    pub wanted: BTreeSet<NodeId>,
    /// When to ask where each member is that is being dialled.
    questions: Deadlines<NodeId>,
    /// Since when this run has been awake at its present addresses.
    settled_at: Wall,
    /// When a link with a member last ended without a word.
    member_lost_at: Option<Wall>,
    /// What the transport has been told.
    crowd: u32,
}

/// The attempts to reach a stand-in of one fleet.
#[derive(Clone, Copy, Default)]
struct Rounds {
    /// Since when neither a relay nor a stand-in has been linked.
    alone_since: Option<Mono>,
    /// When the relay should have taken this member's news.
    news_due: Option<Mono>,
    /// When the next round begins if this member is idle, and if it is working with others.
    next: Option<(Mono, Mono)>,
    /// When the running round began.
    began: Option<Mono>,
    /// Whether a call waits for that round.
    is_urgent: bool,
    /// The rounds in a row that have failed.
    failed: u32,
    /// Whether the latest of those had no link at all, so that this host's network may be to blame.
    was_cut_off: bool,
}

impl StandIns {
    pub(super) fn deadline(&self, now: Mono) -> Option<Mono> {
        let times = self.rounds.values().flat_map(|rounds| {
            let (idle, working) = rounds.next.unzip();
            [rounds.news_due, idle, working, rounds.progress(now).map(|(_, next)| next)]
        });
        times.flatten().filter(|at| *at > now).chain(self.questions.next()).min()
    }
}

impl FleetState {
    /// Returns how many members share this agent's busiest relay, or zero if they are few.
    pub(crate) fn crowd(&self) -> u32 {
        self.stand_ins.crowd
    }
}

impl Rounds {
    /// Returns how many stand-ins the running round has tried, and when that changes. The head start
    /// doubles, so that members which are merely slow do not each dial them all.
    fn progress(&self, now: Mono) -> Option<(usize, Mono)> {
        let began = self.began?;
        let head_start = if self.is_urgent { STAND_IN_HEAD_START } else { DIAL_STALE };
        let mut tried = 1;
        let mut next = head_start;
        while next <= now.since(began) && next < STAND_IN_ROUND {
            tried += 1;
            next = 2 * next + head_start;
        }
        Some((tried, began.after(next.min(STAND_IN_ROUND))))
    }
}

/// Lists the linked relays that could introduce this member. Without a relay, it publishes its
/// addresses, and a registry will do.
fn relays(state: &State, id: FleetId) -> impl Iterator<Item = NodeId> {
    let carriers = state.fleets.machine.carriers(id);
    carriers.filter(|it| state.dialer.is_connected_relay(*it) || !state.has_relay_node())
}

/// Returns whether a fleet has a relay that is gone, or has left a probe unanswered.
fn is_relay_late(state: &State, id: FleetId) -> bool {
    let is_late = |relay: NodeId| {
        let link = state.connections.best_link(relay);
        link.is_none_or(|link| overload::is_overdue(state.now.mono, link))
    };
    relays(state, id).all(is_late) && state.expects_carrier(id)
}

/// Returns whether that is so, or the relay has just returned and lacks some of its members.
pub(super) fn is_relay_unreliable(state: &State, id: FleetId) -> bool {
    is_relay_late(state, id) || state.fleets.machine.is_crowd_returning(id)
}

/// Returns whether a relay cannot be relied on to introduce a member.
pub(crate) fn is_stranded(state: &State, peer: NodeId) -> bool {
    let machine = &state.fleets.machine;
    let mut fleets = machine.claims_of(peer).map(|claim| claim.fleet());
    state.access(state.now, peer).on_return().is_member()
        && (state.fleets.stand_ins.wanted.contains(&peer)
            || fleets.any(|id| is_relay_unreliable(state, id)))
}

/// Returns whether a member is dialled only to stand in, which must not take the relay's help.
pub(crate) fn is_only_stand_in(state: &State, peer: NodeId) -> bool {
    state.fleets.stand_ins.wanted.contains(&peer)
        && !state.requests.needs_link(peer)
        && !state.fleets.has_streams(peer)
        && !state.mail.wants_link(peer)
}

/// Lists the stand-ins that this agent's tokens lead to, each with its best address.
pub(crate) fn token_stand_ins(state: &State, id: FleetId) -> Vec<(NodeId, SocketAddr)> {
    if !state.fleets.machine.administers(id) {
        Vec::new()
    } else if state.has_relay() || state.has_carrier() {
        named_by_relay(state, id)
    } else {
        chosen_among_links(state, id)
    }
}

fn named_by_relay(state: &State, id: FleetId) -> Vec<(NodeId, SocketAddr)> {
    let machine = &state.fleets.machine;
    let best_address = |node: NodeId| {
        let (direct, is_open) = if node == state.me {
            (own_addresses(state), instance::is_open(state))
        } else {
            (&machine.addresses_of(id, node)?.direct[..], machine.is_open(id, node))
        };

        // Behind a NAT, a stand-in serves only its own network.
        let best = direct.iter().find(|it| is_public(it.ip()) == is_open);
        best.or(direct.first()).copied()
    };
    machine.stand_ins(state.now, id).filter_map(|it| Some((it, best_address(it)?))).collect()
}

/// Chooses among the members that are linked to this agent, have been dialled back, and are meant to stay.
fn chosen_among_links(state: &State, id: FleetId) -> Vec<(NodeId, SocketAddr)> {
    let machine = &state.fleets.machine;
    let addresses_of = |peer| state.directory.known.valid(state.now, peer).map(|it| &it.direct);
    let candidates = state.connections.links.peers().filter_map(|peer| {
        let link = state.connections.usable_link(peer)?;
        let is_fit = link.dht != Some(false)
            && machine.is_valid_member(state.now, id, peer)
            && !machine.is_ephemeral(peer)
            && !machine.is_draining(peer);
        let direct = addresses_of(peer).filter(|direct| is_fit && !direct.is_empty())?.clone();
        let linked_for = state.now.mono.since(link.up_at).as_millis() as u64;
        let since = Wall(state.now.wall.0.saturating_sub(linked_for));
        let is_open = Some(direct.iter().any(|it| is_public(it.ip())));
        Some((peer, Addresses { direct, since, is_open }))
    });
    let chosen = choose_for_token(candidates).into_iter();
    chosen.filter_map(|peer| Some((peer, *addresses_of(peer)?.first()?))).collect()
}

/// Returns whether a stand-in is linked, or may be soon. After a round has failed, calls do not wait
/// for the next.
fn is_within_reach(state: &State, id: FleetId) -> bool {
    let machine = &state.fleets.machine;
    state.fleets.stand_ins.rounds.get(&id).is_none_or(|rounds| rounds.failed == 0)
        || machine.stand_ins(state.now, id).any(|it| state.connections.links.is_connected(it))
}

/// Returns whether a stand-in's answer about a member or a tag is due.
pub(crate) fn awaits_stand_in(state: &State, key: Option<&LookupKey>) -> bool {
    let machine = &state.fleets.machine;
    let is_awaited = |id| machine.awaits_stand_in(state.now, id, key) && is_within_reach(state, id);
    machine.ids(None).any(is_awaited)
}

impl Context<'_, FleetState> {
    pub(super) fn follow_change_for_stand_ins(&mut self, change: &Change) {
        match change {
            Change::Started | Change::Resumed | Change::EndpointChanged { moved: true, .. } => {
                self.own().stand_ins.settled_at = self.now.wall;
                if !matches!(change, Change::Resumed) {
                    self.note_news();
                }
            }
            Change::NetworkChanged => {
                self.forget_failed_rounds(|_| true);
                self.note_news();
            }
            Change::LinkUp { peer, .. } => {
                self.forget_failed_rounds(|rounds| rounds.was_cut_off);
                self.on_first_link(*peer);
            }
            Change::LinkDown { peer, was_last: true, had_bye: false, .. } => self.on_lost(*peer),
            // The caller may have been removed since a stand-in was last tried.
            Change::StreamPermitted { .. }
                if self.fleets.stand_ins.rounds.values().any(|it| it.failed > 0) =>
            {
                self.note_news();
            }
            Change::PeerNeeded(peer) | Change::GoalChanged(peer) => self.plan_question(*peer),
            _ => {}
        }
    }

    /// Turns to the stand-ins if this member has heard from nobody since it lost another one.
    ///
    /// A new address at its NAT looks just like that, and an absent relay cannot tell it of one. Its
    /// callers will not find it until it has spoken to a stand-in. Losing only the relay starts nothing.
    fn on_lost(&mut self, peer: NodeId) {
        if self.access(self.now, peer).is_member() {
            self.own().stand_ins.member_lost_at = Some(self.now.wall);
        }

        // The relay's link may be the last to be given up.
        let links = &self.connections.links;
        let is_cut_off = !links.peers().any(|other| links.carries(other));
        if is_cut_off
            && let Some(lost_at) = self.fleets.stand_ins.member_lost_at
            && self.connections.last_seen.get(&peer).is_some_and(|seen_at| *seen_at <= lost_at)
        {
            self.note_news();
        }
    }

    /// Has a stand-in linked, unless a relay has answered within a second.
    pub(super) fn note_news(&mut self) {
        let due = self.now.mono.after(STAND_IN_AFTER);
        let FleetState { machine, stand_ins, .. } = self.own();
        for id in machine.ids(None) {
            stand_ins.rounds.entry(id).or_default().news_due.get_or_insert(due);
        }
    }

    /// Ends the backoff of the rounds whose failure says nothing any more, and begins the next.
    fn forget_failed_rounds(&mut self, is_outdated: fn(&Rounds) -> bool) {
        let now = self.now.mono;
        let mut has_forgotten = false;
        for rounds in self.own().stand_ins.rounds.values_mut() {
            if rounds.failed > 0 && is_outdated(rounds) {
                let (alone_since, news_due) = (rounds.alone_since, Some(now));
                *rounds = Rounds { alone_since, news_due, ..Rounds::default() };
                has_forgotten = true;
            }
        }

        // A round that was running has backoffs of its own.
        if has_forgotten {
            for stand_in in self.fleets.stand_ins.wanted.clone() {
                self.emit(Change::DialAgain(stand_in));
            }
        }
    }

    /// An idle member puts off its link with a stand-in, so it may not know that a caller has been
    /// removed. It catches up before it takes the call. A stand-in is told of removals anyway.
    fn on_first_link(&mut self, peer: NodeId) {
        let (now, machine) = (self.now, &self.fleets.machine);
        let is_out_of_touch = |(id, rounds): (&FleetId, &Rounds)| {
            rounds.failed == 0
                && rounds
                    .alone_since
                    .is_some_and(|at| now.mono.since(at) >= machine.return_time(*id))
                && machine.is_valid_member(now, *id, peer)
                && !machine.stands_in(*id)
        };
        if self.connections.links.of(peer).all(|link| link.dial.is_none())
            && self.fleets.stand_ins.rounds.iter().any(is_out_of_touch)
        {
            self.begin_catch_up();
        }
    }

    pub(super) fn review_stand_ins(&mut self) {
        self.ask_due_questions();
        let machine = &self.fleets.machine;
        let fleets: Vec<FleetId> = machine.ids(None).filter(|_| !self.settings.public).collect();
        let crowd = fleets.iter().map(|id| machine.crowd(*id)).max().unwrap_or(0);
        if std::mem::replace(&mut self.own().stand_ins.crowd, crowd) != crowd {
            self.output(Output::RelayCrowd(crowd));
        }
        self.own().stand_ins.rounds.retain(|id, _| fleets.contains(id));
        let mut wanted = BTreeSet::new();
        for id in fleets {
            // A fleet that has just been joined is news too.
            let news_due = Some(self.now.mono.after(STAND_IN_AFTER));
            let rounds = self.fleets.stand_ins.rounds.get(&id).copied();
            let mut rounds = rounds.unwrap_or(Rounds { news_due, ..Rounds::default() });
            let stand_ins = self.review_rounds(id, &mut rounds);
            self.own().stand_ins.rounds.insert(id, rounds);
            self.deposit_addresses(id, &stand_ins);
            wanted.extend(stand_ins);
        }
        let before = std::mem::replace(&mut self.own().stand_ins.wanted, wanted.clone());
        for peer in &wanted ^ &before {
            self.emit(Change::NeedChanged(peer));
        }
    }

    /// Begins and ends a fleet's rounds, and returns the stand-ins to be linked with.
    fn review_rounds(&mut self, id: FleetId, rounds: &mut Rounds) -> Vec<NodeId> {
        let now = self.now.mono;
        let machine = &self.fleets.machine;
        let is_awaited = machine.awaits_stand_in(self.now, id, None);
        if !is_awaited && !is_relay_late(self, id) {
            let news_due = rounds.news_due.filter(|at| *at > now);
            *rounds = Rounds { news_due, ..Rounds::default() };
            return Vec::new();
        }

        let mut others = machine.stand_ins_to_try(self.now, id, own_addresses(self));
        let from_token = if others.is_empty() && !machine.stands_in(id) {
            machine.stand_ins_of_token(id).to_vec()
        } else {
            Vec::new()
        };
        let enough = self.stand_ins_needed(id).min(others.len() + from_token.len());
        let is_linked = |peer: &mut NodeId| self.connections.links.carries(*peer);
        let mut linked: Vec<NodeId> = others.extract_if(.., is_linked).collect();
        if linked.len() >= enough {
            *rounds = Rounds::default();
            linked.truncate(enough);
            return linked;
        }

        let is_alone = linked.is_empty() && relays(self, id).next().is_none();
        rounds.alone_since = is_alone.then(|| rounds.alone_since.unwrap_or(now));
        if rounds.began.take_if(|at| now.since(*at) >= STAND_IN_ROUND).is_some() {
            rounds.failed += 1;
            rounds.is_urgent = false;
            rounds.was_cut_off = self.connections.links.peers().next().is_none();
        }

        if rounds.began.is_none() && (self.is_round_due(id, rounds) || is_awaited) {
            let is_urgent = rounds.news_due.is_some();
            *rounds = Rounds { began: Some(now), is_urgent, news_due: None, next: None, ..*rounds };

            // Whoever answers there proves itself a member, or learns nothing. Then it names the others.
            for address in from_token {
                let target = DialTarget::Sockets { direct: vec![address] };
                self.emit(Change::Dial(Goal::Peer(self.me), target));
            }
        }

        rounds.is_urgent |= rounds.began.is_some() && (is_awaited || self.fleets.is_catching_up());
        if let Some((tried, _)) = rounds.progress(now)
            && !others.is_empty()
        {
            // Later rounds begin with those that the earlier ones may have had no time for.
            let skipped = 3 * rounds.failed as usize % others.len();
            others.rotate_left(skipped);
            let missing = enough - linked.len();
            linked.extend(others.into_iter().take(missing + tried - 1));
        }
        linked
    }

    fn stand_ins_needed(&self, id: FleetId) -> usize {
        let machine = &self.fleets.machine;
        let is_other_member = |peer: &NodeId| {
            machine.is_valid_member(self.now, id, *peer)
                && !machine.is_stand_in(self.now, id, *peer)
        };
        if machine.stands_in(id) {
            usize::MAX
        } else if self.fleets.is_catching_up() && !self.fleets.up.keys().any(is_other_member) {
            CATCH_UP_SOURCES
        } else {
            1
        }
    }

    /// Returns whether to begin a round although no call waits, and plans the next one.
    fn is_round_due(&mut self, id: FleetId, rounds: &mut Rounds) -> bool {
        let now = self.now.mono;
        if relays(self, id).next().is_some() {
            return rounds.news_due.is_some_and(|at| at <= now);
        }
        if overload::awaits_seed(self) {
            return false;
        }
        let (idle, working) = rounds.next.unwrap_or_else(|| self.plan_round(id, rounds));
        rounds.next = Some((idle, working));
        let is_working = || {
            let has_contact = || self.fleets.up.keys().any(|peer| self.fleets.is_contact(*peer));
            !self.fleets.in_use.is_empty() || (rounds.failed == 0 && has_contact())
        };
        idle <= now
            || (working <= now && is_working())
            || rounds.news_due.is_some()
            || self.fleets.is_catching_up()
    }

    /// A link costs more than a return to the relay. When 400 members made theirs at the same moment,
    /// the calls that needed the stand-ins waited for up to 18 s. So a crowd spreads them even wider.
    fn plan_round(&mut self, id: FleetId, rounds: &Rounds) -> (Mono, Mono) {
        let now = self.now.mono;
        let idle = now.after(self.rng().jitter(STAND_IN_IDLE.nth(rounds.failed)));
        if rounds.failed > 0 {
            // The streams of a removed member must not last as long as an idle member's backoff.
            return (idle, now.after(STAND_IN_ROUND));
        }
        let machine = &self.fleets.machine;
        let spread = return_spread(machine.crowd(id));
        let earliest = rounds.alone_since.unwrap_or(now).after(machine.return_time(id) + spread);
        (idle, earliest.after(self.rng().below(8 * spread)))
    }

    /// Leaves this member's addresses with its relays, and with the stand-ins in their place.
    fn deposit_addresses(&mut self, id: FleetId, stand_ins: &[NodeId]) {
        let direct = self.shown_addresses(stand_ins);
        let is_open = instance::is_open(self) && !direct.is_empty();
        let machine = &self.fleets.machine;

        // A member that knows no stand-in learns of them from any member that takes its addresses.
        let is_lost = machine.stand_ins(self.now, id).next().is_none() && is_relay_late(self, id);
        let members = is_lost.then(|| self.fleets.up.keys().copied()).into_iter().flatten();
        let members = members.filter(|peer| machine.is_valid_member(self.now, id, *peer));

        let holders = relays(self, id).chain(stand_ins.iter().copied()).chain(members);
        let due = holders.filter(|it| machine.needs_deposit(self.now, *it, id, &direct, is_open));
        let due: Vec<NodeId> = due.filter(|_| self.is_active()).collect();
        if due.is_empty() {
            return;
        }

        let since = self.fleets.stand_ins.settled_at;
        let own = Addresses { direct, since, is_open: is_open.then_some(true) };
        for holder in due {
            self.own().machine.deposit(holder, id, own.clone());
        }
    }

    /// A job that offers nothing is not worth remembering. A member that has shut out a peer shows
    /// nothing either, because its relay cannot know that. Both still learn where the stand-ins are.
    fn shown_addresses(&self, stand_ins: &[NodeId]) -> Vec<SocketAddr> {
        let offers_nothing = self.instance.own.record().is_none_or(|it| it.services.is_empty());
        let is_hidden = (offers_nothing && self.fleets.machine.is_ephemeral(self.me))
            || !self.fleets.excluded.is_empty();
        if is_hidden {
            return Vec::new();
        }

        let direct = self.address_seen_by(stand_ins).into_iter();
        direct.chain(own_addresses(self).iter().copied()).take(DIRECT_ADDRESSES_MAX).collect()
    }

    /// Returns the public address at which the stand-ins have last seen this member, if it has got that
    /// since its relay could tell it.
    fn address_seen_by(&self, stand_ins: &[NodeId]) -> Option<SocketAddr> {
        let links = stand_ins.iter().flat_map(|peer| self.connections.links.of(*peer));
        let sightings = links.filter_map(|link| Some((link.id, link.dial_back.ours?)));
        let (_, seen) = sightings.filter(|(_, seen)| is_public(seen.ip())).max()?;

        let is_known = own_addresses(self).iter().any(|own| own.ip() == seen.ip());
        (!is_known).then_some(seen)
    }

    fn is_sought(&self, peer: NodeId) -> bool {
        (self.requests.needs_link(peer) || self.dialer.goals.contains_key(&Goal::Peer(peer)))
            && !self.connections.links.carries(peer)
            && !self.fleets.stand_ins.wanted.contains(&peer)
    }

    /// Gives the relay, or a member's last addresses, a second before a stand-in is asked.
    fn plan_question(&mut self, peer: NodeId) {
        if self.settings.public || !self.fleets.has_joined() {
            return;
        }
        if self.fleets.stand_ins.questions.get(&peer).is_none() && self.is_sought(peer) {
            let has_addresses = self.connections.addresses.knows(peer);
            let mut at = self.now.mono;
            if has_addresses || !is_stranded(self, peer) {
                at = at.after(STAND_IN_AFTER);
            }
            self.own().stand_ins.questions.set(peer, Some(at));
        }
    }

    fn ask_due_questions(&mut self) {
        let now = self.now;
        for peer in self.own().stand_ins.questions.take_due(now.mono) {
            if !self.is_sought(peer) {
                continue;
            }
            let is_call = self.requests.needs_link(peer);
            let mut pause = STAND_IN_AFTER;
            if is_stranded(self, peer) {
                // Mail for an absent member must not keep rounds going that reach nobody.
                if is_call || self.fleets.machine.ids(None).all(|id| is_within_reach(self, id)) {
                    self.find_in_background(&LookupKey::NodeId(peer), Need::Addresses);
                }
                if is_call {
                    self.emit(Change::DialAgain(peer));
                }
                pause *= 2;
            }
            // Anything but a call asks again when its next dial has failed.
            self.own().stand_ins.questions.set(peer, is_call.then(|| now.mono.after(pause)));
        }
    }
}
