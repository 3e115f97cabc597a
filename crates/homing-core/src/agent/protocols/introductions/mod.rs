//! Introduces the main doors of two members over the links that both have with a relay's node.
//!
//! ```text
//! caller ──Request──► relay's node ──► host   admits the caller's main door
//!        ◄────────────────────Welcome──
//!        ═════════ one connection ═══════►    the link and the first streams
//! ```
//! `caller` and `host` are the two sides, and this file has the relay's. Whatever is unusual ends in
//! `Declined`, and the caller then dials the front door.

mod caller;
mod host;

use homing_types::{Mono, NodeId};

use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Part};
use crate::agent::state::{Setup, State};
use crate::introductions::{IntroductionMessage, Step};
use crate::io::LinkId;
use crate::limits::INTRODUCTION_BYTES_MAX;
use crate::message::Message;
pub(crate) use caller::{awaits_turn, hello_for, may_request};

/// The introductions that are under way.
#[derive(Default)]
pub(crate) struct IntroductionState {
    outgoing: caller::Outgoing,
    incoming: host::Incoming,
}

impl IntroductionState {
    pub(crate) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }
}

/// Returns a working link to a peer.
fn link_to(state: &State, peer: NodeId) -> Option<LinkId> {
    let link = state.connections.usable_link(peer)?;
    (!link.liveness.is_suspected()).then_some(link.id)
}

impl Part for Context<'_, IntroductionState> {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::RequestIntroduction { dial, peer } => self.request(*dial, *peer),
            // A new instance knows nothing of the request, so the dialer starts again.
            Change::PeerMoved(record) | Change::KeyReplaced { record, .. } => {
                self.set_stage(record.node_id(), None)
            }
            Change::GoalChanged(peer) => self.follow_goal(*peer),
            Change::LinkDown { link, peer, .. } if self.dialer.is_seed(*peer) => {
                self.on_relay_lost(*link)
            }
            Change::LinkUp { peer, .. } => {
                self.set_stage(*peer, None);
                self.on_caller_linked(*peer);
            }
            Change::IntroductionRequested(peer)
            | Change::ContactAdded(peer)
            | Change::KeyChecked(peer) => self.answer_if_ready(*peer),
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.review_requests();
        self.review_turns();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let IntroductionState { outgoing, incoming } = &self.introductions;
        let turn = incoming.next_end().map(|(at, _)| at);
        outgoing.deadlines.next().into_iter().chain(turn).min()
    }
}

impl Protocol for Context<'_, IntroductionState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 256, burst: 2_048, shed: |c| c.messages_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, sender: NodeId, bytes: &[u8]) {
        match IntroductionMessage::decode(bytes) {
            Ok(IntroductionMessage::To(peer, step)) => self.pass_on(link, sender, peer, step),
            Ok(IntroductionMessage::From(peer, Step::Request(request))) => {
                self.on_request(sender, peer, request)
            }
            Ok(IntroductionMessage::From(peer, Step::Withdrawn)) => self.on_withdrawn(sender, peer),
            Ok(IntroductionMessage::From(peer, Step::Welcome(_))) if !self.has_use_for(peer) => {
                // Anyone else could learn from the answer with whom this agent is linked.
                if self.dialer.is_connected_relay(sender) {
                    self.tell(sender, peer, Step::Withdrawn);
                }
            }
            Ok(IntroductionMessage::From(peer, step)) => self.on_answer(link, peer, &step),
            Err(_) => self.emit(Change::GarbageReceived(link)),
        }
    }
}

impl Context<'_, IntroductionState> {
    /// Passes a step from one member to another, or answers for a member that it cannot reach.
    fn pass_on(&mut self, link: LinkId, from: NodeId, to: NodeId, mut step: Step) {
        let is_allowed = self.settings.public && self.are_fellows(from, to);
        let is_request = matches!(step, Step::Request(_));
        // A caller that is not declined takes that for a sign of the host's life.
        let is_hopeless = is_request && self.fleets.machine.is_silent(to);
        let onward = link_to(self, to).filter(|_| is_allowed && !is_hopeless);

        if is_allowed && let Step::Request(request) = &mut step {
            let known = &self.directory.known;
            request.record = known.record(from).map(|record| record.bytes().to_vec());
            // The caller checks the welcome against the host's record.
            if let Some(newer) = known.record(to).filter(|it| it.sequence != request.known) {
                let records = vec![newer.bytes().to_vec().into()];
                self.send(link, Message::Records(records));
            }
        }

        let refusal = match step {
            Step::Request(_) => Some(Step::Declined),
            Step::Welcome(_) => Some(Step::Withdrawn),
            _ => None,
        };
        let bytes = IntroductionMessage::From(from, step).encode();
        // The receiver would blame this node for a message that has grown too long.
        if let Some(onward) = onward
            && bytes.len() <= INTRODUCTION_BYTES_MAX
        {
            self.send(onward, Message::Introduction(bytes));
        } else if let Some(refusal) = refusal {
            self.send(link, Message::Introduction(IntroductionMessage::From(to, refusal).encode()));
        }
    }

    /// A second welcome, as by a second relay, must not end the turn that the first has begun.
    fn has_use_for(&self, host: NodeId) -> bool {
        self.introductions.is_under_way(host) || self.connections.links.is_connected(host)
    }

    fn are_fellows(&self, a: NodeId, b: NodeId) -> bool {
        let machine = &self.fleets.machine;
        machine.claims_of(a).any(|claim| {
            let ledger = machine.ledger(claim.fleet());
            machine.claims_of(b).any(|other| other.fleet() == claim.fleet())
                && ledger.is_some_and(|ledger| ledger.check(self.now.wall, claim).is_ok())
        })
    }
}
