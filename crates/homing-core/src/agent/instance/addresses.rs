//! Asks peers to dial this agent back, and adds what they find to its addresses.
//!
//! A member with a relay knows its addresses already. It asks the relay, in order to learn whether it
//! could stand in for that.

use std::net::{IpAddr, SocketAddr};

use homing_types::ip::is_public;
use homing_types::{Mono, NodeId};

use super::Instance;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome};
use crate::agent::state::State;
use crate::io::{Answer, EndpointFacts, LinkId};
use crate::limits::{DIAL_BACK, DIAL_BACK_BY_RELAY};
use crate::links::Link;
use crate::message::{Message, Socket};
use crate::reachability::{Arrival, Range, Reachability, has_moved};

/// The peers that are asked at one time: as many as it takes to believe strangers.
const ASKED_AT_ONCE: usize = 2;

/// This run's addresses, and the test of them.
#[derive(Default)]
pub(crate) struct Addresses {
    known: Reachability,
    /// Whether there is a peer that could test them.
    is_testable: bool,
    /// Whether a linked peer may have something to try.
    has_questions: bool,
    not_before: Mono,
    /// How often peers have been asked since one last got through.
    unanswered: u32,
    /// The public IP address at which a peer has last seen this agent.
    seen_at: Option<IpAddr>,
    relay_test: Option<RelayTest>,
}

/// The latest question to a relay.
#[derive(Clone, Copy)]
struct RelayTest {
    address: SocketAddr,
    /// How often the relay has been asked about that IP address before.
    repeats: u32,
    asked_at: Mono,
}

impl Addresses {
    /// An agent with peers to join through expects to be tested by them.
    pub(super) fn new(has_peers: bool) -> Self {
        Self { is_testable: has_peers, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.has_questions.then_some(self.not_before)
    }
}

/// Returns from how far away this agent has been dialled, or `None` if nobody could have tried.
pub(crate) fn range(state: &State) -> Option<Range> {
    let Addresses { known, is_testable, .. } = &state.instance.addresses;
    let range = known.range();
    (depends_on_peers(state) && (*is_testable || range > Range::Nowhere)).then_some(range)
}

/// Returns whether strangers on other networks can dial this agent.
pub(crate) fn is_open(state: &State) -> bool {
    state.instance.addresses.known.range() == Range::OtherNetworks
}

/// A relay tells its clients their addresses, and brings them the callers who cannot dial those.
fn depends_on_peers(state: &State) -> bool {
    !state.has_relay() && !state.instance.is_relayed()
}

fn question_for(state: &State, link: &Link) -> Option<Message> {
    let target = state.instance.addresses.known.to_try(link.peer()?, link.dial_back.ours?)?;

    // Two peers that see this agent at different addresses would otherwise take turns for ever.
    if link.has_moved || link.dial_back.reached_at == Some(target) {
        return None;
    }
    Some(Message::DialBack(Socket(target), state.settings.main))
}

impl Context<'_, Instance> {
    pub(crate) fn on_facts(&mut self, mut facts: EndpointFacts) {
        let known = &mut self.own().addresses.known;
        known.set_local(facts.direct);
        facts.direct = known.addresses();
        self.set_facts(facts);
    }

    fn set_facts(&mut self, facts: EndpointFacts) {
        let old = self.instance.facts.as_ref();
        let came_online = facts.online && !old.is_some_and(|old| old.online);
        let moved = old.is_some_and(|old| has_moved(&old.direct, &facts.direct));
        self.own().facts = Some(facts);
        self.emit(Change::EndpointChanged { came_online, moved });
    }

    pub(crate) fn set_public_addresses(&mut self, named: Vec<SocketAddr>) -> Outcome {
        let changed = self.instance.addresses.known.named != named;
        self.own().addresses.known.named = named;
        Ok(Answer::Done { changed })
    }

    pub(super) fn note_tester(&mut self, id: LinkId) {
        let Some(link) = self.connections.links.link(id) else { return };
        let can_test = link.dial_back.ours.is_some();
        let has_question = depends_on_peers(self) && question_for(self, link).is_some();
        let seen_at = link.dial_back.ours.map(|it| it.ip()).filter(|ip| is_public(*ip));

        let addresses = &mut self.own().addresses;
        addresses.is_testable = can_test || addresses.unanswered > 0;
        addresses.has_questions |= has_question;

        // That nobody got through at another address says nothing about this one.
        if let Some(ip) = seen_at
            && addresses.seen_at.replace(ip).is_some_and(|former| former != ip)
        {
            addresses.unanswered = 0;
            addresses.not_before = Mono::default();
        }
    }

    pub(crate) fn on_reached(&mut self, id: LinkId, peer: NodeId, at: SocketAddr) {
        let from = if depends_on_peers(self) {
            self.connections.links.link(id).and_then(|link| link.dial_back.theirs)
        } else {
            // The link does not show where a relay's node is, and its word needs no second one.
            let asked = self.instance.addresses.relay_test.map(|test| test.address);
            asked.filter(|asked| *asked == at && self.dialer.is_connected_relay(peer))
        };
        let Some(from) = from else { return };

        let addresses = &mut self.own().addresses;
        addresses.known.note(Arrival { peer, from: from.ip(), at });
        addresses.unanswered = 0;
    }

    pub(super) fn review_addresses(&mut self) {
        let mut known = std::mem::take(&mut self.own().addresses.known);
        known.review(|peer| {
            self.dialer.is_seed(peer) || self.access(self.now, peer).relation().is_trusted()
        });
        let direct = known.addresses();
        self.own().addresses.known = known;
        if let Some(facts) = self.instance.facts.as_ref().filter(|it| it.direct != direct) {
            self.set_facts(EndpointFacts { direct, ..facts.clone() });
        }
        if self.instance.addresses.deadline().is_some_and(|at| at <= self.now.mono) {
            self.ask_for_dial_back();
        }
        self.ask_relay();
    }

    /// Asks a relay to try this member's public address. No timer runs for a repeat, which is not urgent.
    fn ask_relay(&mut self) {
        let may_stand_in = self.fleets.has_joined()
            && !self.settings.public
            && !self.fleets.machine.is_ephemeral(self.me);
        if !may_stand_in || depends_on_peers(self) {
            return;
        }
        let Some(address) = self.instance.addresses.known.to_try_by_relay() else { return };

        // The ports that a NAT assigns can change all day.
        let now = self.now.mono;
        let earlier =
            self.instance.addresses.relay_test.filter(|it| it.address.ip() == address.ip());
        if earlier.is_some_and(|it| now.since(it.asked_at) < DIAL_BACK_BY_RELAY.nth(it.repeats)) {
            return;
        }

        let relays = self.dialer.seed_peers().filter(|peer| self.dialer.is_connected_relay(*peer));
        let links = relays.filter_map(|relay| self.connections.usable_link(relay));
        let Some(link) = links.filter(|link| link.is_confirmed()).map(|link| link.id).next() else {
            return;
        };
        let repeats = earlier.map_or(0, |it| it.repeats + 1);
        self.own().addresses.relay_test = Some(RelayTest { address, repeats, asked_at: now });
        self.send(link, Message::DialBack(Socket(address), self.settings.main));
    }

    fn ask_for_dial_back(&mut self) {
        let links = self.connections.links.proven().filter(|_| self.is_active());
        let open: Vec<_> =
            links.filter_map(|(it, _)| Some((it.id, question_for(self, it)?))).collect();
        let now = self.now.mono;
        let addresses = &mut self.own().addresses;
        addresses.has_questions = !open.is_empty();
        if addresses.has_questions {
            addresses.not_before = now.after(DIAL_BACK.nth(addresses.unanswered));
            addresses.unanswered += 1;
        }
        for (link, question) in open.into_iter().rev().take(ASKED_AT_ONCE) {
            self.send(link, question);
        }
    }
}
