//! Connects [`crate::audit::witness`] to the agent; connected trusted peers witness each other's
//! logs.
//!
//! A member of a fleet links to thousands in passing, so it asks only the members that its settings
//! name. It cosigns for any member that asks.

use std::collections::BTreeMap;
use std::mem::take;

use homing_types::{Mono, NodeId};

use super::Protocol;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::state::{Setup, State};
use crate::agent::touched::Partners;
use crate::audit::Hash;
use crate::audit::entry::EvidenceVerdict;
use crate::audit::witness::{
    Fork, Submission, Witness, WitnessMessage, WitnessOutput, proves_fork,
};
use crate::io::{Answer, Event, LinkId, LogEvent, LogRequest, Output, Write};
use crate::message::Message;

/// The state of log cosigning, in both directions.
pub(crate) struct WitnessState {
    pub machine: Witness,
    /// The owners of the logs that were known to be forked at the start.
    forked: Vec<NodeId>,
    /// The members that the settings name as witnesses, by their position there.
    appointed: BTreeMap<usize, NodeId>,
    up: Partners<LinkId>,
    /// The machine's deadline, which takes a pass over its witnesses to find.
    wakeup: Option<Mono>,
}

impl WitnessState {
    pub(crate) fn new(Setup { key, stored, .. }: &mut Setup<'_>) -> Self {
        let forked = stored.forks.iter().filter_map(proves_fork).map(|(owner, _)| owner).collect();
        Self {
            machine: Witness::new(key, take(&mut stored.heads), take(&mut stored.forks)),
            forked,
            appointed: BTreeMap::new(),
            up: Partners::new(link_to),
            wakeup: None,
        }
    }
}

impl Part for Context<'_, WitnessState> {
    fn on_change(&mut self, change: &Change) {
        self.own().up.touched.note(change);
        match change {
            Change::Started => {
                for owner in take(&mut self.own().forked) {
                    self.notify(Event::LogForked { owner });
                }
            }
            // Messages in flight may be lost, even if another link remains.
            Change::LinkDown { peer, .. } => {
                self.own().machine.peer_down(*peer);
                self.own().up.repeat(*peer);
            }
            _ => {}
        }
    }

    fn tick(&mut self) {
        if !self.is_active() {
            return;
        }
        self.maintain();
        self.witness.up.check(self);
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.witness.wakeup.filter(|_| self.is_active())
    }
}

impl Protocol for Context<'_, WitnessState> {
    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        let now = self.now;
        if !self.is_active() || !(self.has_handshake(peer) || self.fleets.is_contact(peer)) {
            return;
        }
        let Ok(message) = WitnessMessage::decode(bytes) else {
            return self.emit(Change::GarbageReceived(link));
        };
        let is_request = matches!(message, WitnessMessage::Query(_) | WitnessMessage::Submit(_));
        if !is_request && !is_witness(self, peer) {
            return;
        }
        self.own().up.touch(peer);
        self.maintain();
        self.own().machine.on_message(now, peer, message);
        self.pump();
    }
}

impl Context<'_, WitnessState> {
    pub(crate) fn on_log_event(&mut self, event: LogEvent) {
        let (now, machine) = (self.now, &mut self.own().machine);
        match event {
            LogEvent::Opened { delegation, head } => machine.open(now, &delegation, head),
            LogEvent::Head(head) => machine.commit(now, head),
            LogEvent::Proof { witness, head, proof } => machine.on_proof(witness, &head, proof),
        }
        self.pump();
    }

    /// Makes a member a witness, in place of the one that had this position in the settings.
    pub(crate) fn appoint(&mut self, slot: usize, peer: NodeId) -> Outcome {
        let WitnessState { appointed, up, .. } = self.own();
        let before = appointed.insert(slot, peer);
        for peer in before.into_iter().chain([peer]) {
            up.touch(peer);
        }
        Ok(Answer::Done { changed: before != Some(peer) })
    }

    /// Cosigns a head submitted over HTTP; the reply follows the write that stores the head.
    pub(crate) fn cosign(&mut self, submission: &Submission) -> Outcome {
        let now = self.now;
        let cosigned = self.own().machine.cosign(now, submission).map(Box::new);
        self.pump();
        Ok(Answer::Cosigned(cosigned))
    }

    fn maintain(&mut self) {
        let now = self.now;
        let changes = self.review_partners(|witness| &mut witness.up).changes;
        let WitnessState { machine, wakeup, .. } = self.own();
        if changes.is_empty() && wakeup.is_none_or(|at| at > now.mono) {
            return;
        }
        for (peer, link) in changes {
            match link {
                Some(link) => machine.peer_up(now, peer, link),
                None => machine.peer_down(peer),
            }
        }
        if machine.next_wakeup().is_some_and(|at| at <= now.mono) {
            machine.wake(now);
        }
        self.pump();
    }

    fn pump(&mut self) {
        self.own().wakeup = self.witness.machine.next_wakeup();

        while let Some(output) = self.own().machine.poll_output() {
            match output {
                WitnessOutput::Persist(write) => self.persist(vec![Write::Witness(write)]),
                WitnessOutput::Send(peer, message) => {
                    let link = self.connections.usable_link(peer).map(|link| link.id);
                    if let Some(link) = link
                        && self.is_admitted(peer)
                    {
                        let encoded = Message::Audit(message.encode());
                        if matches!(message, WitnessMessage::Query(_) | WitnessMessage::Submit(_)) {
                            self.send_request(link, encoded);
                        } else {
                            self.send(link, encoded);
                        }
                    }
                }
                WitnessOutput::Forked(owner, fork) => self.on_forked(owner, &fork),
                WitnessOutput::Prove { witness, old } => {
                    self.ask_log(LogRequest::Prove { witness, old })
                }
                WitnessOutput::Release => self.ask_log(LogRequest::Release),
                WitnessOutput::Refuse(why) => self.ask_log(LogRequest::Refuse(why)),
                WitnessOutput::Cosigned(note, delegation) => {
                    self.ask_log(LogRequest::Cosigned(note, delegation))
                }
            }
        }
    }

    fn ask_log(&mut self, request: LogRequest) {
        self.output(Output::AuditLog(request));
    }

    fn on_forked(&mut self, owner: NodeId, fork: &Fork) {
        self.audit_evidence(EvidenceVerdict {
            subject: owner,
            evidence: "log_fork".into(),
            digest: Hash::digest(&[fork.first.as_bytes(), fork.second.as_bytes()].concat()),
            verdict: "two histories".into(),
        });
        self.notify(Event::LogForked { owner });
    }
}

fn link_to(state: &State, peer: NodeId) -> Option<LinkId> {
    let link = state.connections.usable_link(peer)?;
    is_witness(state, peer).then_some(link.id)
}

fn is_witness(state: &State, peer: NodeId) -> bool {
    let is_appointed = || state.witness.appointed.values().any(|other| *other == peer);
    state.has_handshake(peer) || (is_appointed() && state.fleets.is_contact(peer))
}
