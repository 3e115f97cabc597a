//! Connects [`crate::audit::witness`] to the agent; connected trusted peers witness each other's
//! logs.

use std::collections::BTreeMap;

use homing_base::{NodeId, Now};

use super::Agent;
use super::protocols::{PeerEvent, Protocol};
use crate::audit::Hash;
use crate::audit::entry::{EvidenceVerdict, Fact};
use crate::audit::witness::{Fork, Submission, WitnessMessage, WitnessOutput};
use crate::io::{Answer, Event, LinkId, LogEvent, LogRequest, Output, Write};
use crate::message::Message;

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Audit(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_witness_message,
    on_peer: Some(Agent::on_witness_peer),
    tick: Agent::tick_witness,
    next_wakeup: |agent| agent.witness.next_wakeup().filter(|_| agent.active()),
};

impl Agent {
    fn on_witness_peer(&mut self, _: Now, event: PeerEvent) {
        // Messages in flight may be lost, even if another link remains.
        if let PeerEvent::LinkDown { peer } = event {
            self.witness.peer_down(peer);
        }
    }

    pub(super) fn on_log_event(&mut self, now: Now, event: LogEvent) {
        match event {
            LogEvent::Opened { delegation, head } => self.witness.open(now, &delegation, head),
            LogEvent::Head(head) => self.witness.commit(now, head),
            LogEvent::Proof { witness, head, proof } => {
                self.witness.on_proof(witness, &head, proof)
            }
        }
        self.pump_witness(now);
        self.dirty = true;
    }

    /// Cosigns a head submitted over HTTP; the reply follows the write that stores the head.
    pub(super) fn cosign_for_registry(&mut self, now: Now, submission: &Submission) -> Answer {
        let cosigned = self.witness.cosign(now, submission).map(Box::new);
        self.pump_witness(now);
        self.dirty = true;
        Answer::Cosigned(cosigned)
    }

    fn on_witness_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.active() || !self.trust.is_mutual(now, peer) {
            return;
        }
        let Ok(message) = WitnessMessage::decode(bytes) else { return self.on_garbage(now, id) };
        self.tick_witness(now);
        let wakeup = self.witness.next_wakeup();
        self.witness.on_message(now, peer, message);
        self.dirty |= self.witness.next_wakeup() != wakeup;
        self.pump_witness(now);
    }

    fn tick_witness(&mut self, now: Now) {
        if !self.active() {
            return;
        }
        let link = |peer| Some((peer, self.mail_link(now, peer)?.0));
        let up: BTreeMap<NodeId, LinkId> = self
            .links
            .peers()
            .filter(|peer| self.trust.is_mutual(now, *peer))
            .filter_map(link)
            .collect();
        let gone: Vec<NodeId> = self.witness.up().filter(|peer| !up.contains_key(peer)).collect();
        gone.into_iter().for_each(|peer| self.witness.peer_down(peer));
        up.into_iter().for_each(|(peer, link)| self.witness.peer_up(peer, link));
        if self.witness.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.witness.wake(now);
        }
        self.pump_witness(now);
    }

    fn pump_witness(&mut self, now: Now) {
        while let Some(output) = self.witness.poll_output() {
            let request = match output {
                WitnessOutput::Persist(write) => {
                    self.persist(vec![Write::Witness(write)]);
                    continue;
                }
                WitnessOutput::Send(peer, message) => {
                    if let Some((link, _)) = self.mail_link(now, peer) {
                        self.send(link, Message::Audit(message.encode()));
                    }
                    continue;
                }
                WitnessOutput::Forked(owner, fork) => {
                    self.on_log_forked(now, owner, &fork);
                    continue;
                }
                WitnessOutput::Prove { witness, old } => LogRequest::Prove { witness, old },
                WitnessOutput::Release => LogRequest::Release,
                WitnessOutput::Refuse(why) => LogRequest::Refuse(why),
                WitnessOutput::Cosigned(note, delegation) => LogRequest::Cosigned(note, delegation),
            };
            self.outputs.push_back(Output::AuditLog(request));
        }
    }

    /// Returns the key that verifies this agent's cosignatures.
    #[must_use]
    pub fn witness_key(&self) -> &crate::audit::NoteKey {
        self.witness.key()
    }

    fn on_log_forked(&mut self, now: Now, owner: NodeId, fork: &Fork) {
        let both = [fork.first.as_bytes(), fork.second.as_bytes()].concat();
        let verdict = EvidenceVerdict {
            subject: owner,
            evidence: "log_fork".into(),
            digest: Hash::digest(&both),
            verdict: "two histories".into(),
        };
        self.audit(now, Fact::Evidence(verdict));
        self.notify(Event::LogForked { owner });
    }
}
