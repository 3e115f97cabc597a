//! Asks peers to dial this agent back, and adds what they find to its addresses.

use std::net::SocketAddr;

use homing_types::{Mono, NodeId};

use super::Instance;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome};
use crate::agent::state::State;
use crate::io::{Answer, EndpointFacts, LinkId};
use crate::limits::DIAL_BACK;
use crate::links::Link;
use crate::message::Message;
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

/// A relay tells its clients their addresses, and brings them the callers who cannot dial those.
fn depends_on_peers(state: &State) -> bool {
    !state.has_relay() && !state.instance.is_relayed()
}

fn question_for(state: &State, link: &Link) -> Option<Message> {
    let target = state.instance.addresses.known.to_try(link.peer()?, link.dial_back.ours?)?;
    Some(Message::DialBack(target.port()))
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
        let addresses = &mut self.own().addresses;
        addresses.is_testable = can_test || addresses.unanswered > 0;
        addresses.has_questions |= has_question;
    }

    pub(crate) fn on_reached(&mut self, id: LinkId, peer: NodeId, at: SocketAddr) {
        let from = self.connections.links.link(id).and_then(|link| link.dial_back.theirs);
        let Some(from) = from.filter(|_| depends_on_peers(self)) else { return };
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
