//! Connects [`crate::messages`] to the agent.
//!
//! A sender needs the service `message` in the receiver's statement, and a subscriber needs `topic`
//! in the publisher's.

use std::collections::BTreeMap;

use homing_base::{InstanceId, MessageId, Mono, NodeId, Now, Service};

use super::Agent;
use super::attestation::{Call, Gate};
use super::protocols::Protocol;
use crate::io::{
    Answer, Batch, Draft, Event, Failure, Incoming, LinkId, MessageCommand, Outgoing,
    OutgoingState, StoredMessages, Subscription, Verdict, Write,
};
use crate::message::Message;
use crate::messages::wire::{self, Mail, Receipt};
use crate::messages::{LimitReached, Messages, MessagesInput, MessagesOutput, Rights, SendError};

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Mail(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_mail,
    on_peer: None,
    tick: Agent::tick_mail,
    next_wakeup: |agent| agent.mail.deadline().filter(|_| agent.active()),
};

/// The agent's messaging state.
pub(super) struct MailState {
    machine: Messages,
    /// The peers that the protocol considers connected.
    up: BTreeMap<NodeId, (LinkId, InstanceId)>,
}

impl MailState {
    pub(super) fn new(me: NodeId, stored: StoredMessages, seed: [u8; 32], now: Now) -> Box<Self> {
        Box::new(Self { machine: Messages::new(me, seed, stored, now), up: BTreeMap::new() })
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.machine.next_wakeup()
    }
}

impl Agent {
    /// Returns the best link to a trusted peer, with the peer's instance.
    pub(super) fn mail_link(&self, now: Now, peer: NodeId) -> Option<(LinkId, InstanceId)> {
        let main = self.candidates.get(&peer).map(|door| door.endpoint);
        let link =
            self.links.best(peer, main).filter(|l| !l.brief && l.last_sent.record.is_some())?;
        let proven = link.proven.filter(|_| self.is_admitted(now, peer))?;
        Some((link.id, proven.instance))
    }

    fn tick_mail(&mut self, now: Now) {
        if !self.active() {
            return;
        }
        let peers: Vec<NodeId> = self.links.peers().collect();
        let up: BTreeMap<_, _> =
            peers.into_iter().filter_map(|peer| Some((peer, self.mail_link(now, peer)?))).collect();
        let before = std::mem::replace(&mut self.mail.up, up.clone());
        for peer in before.keys().filter(|peer| !up.contains_key(peer)) {
            self.mail.machine.handle(now, MessagesInput::PeerDown { peer: *peer });
        }
        for (peer, place) in up.iter().filter(|(peer, place)| before.get(peer) != Some(place)) {
            let input = MessagesInput::PeerUp { peer: *peer, instance: place.1 };
            self.mail.machine.handle(now, input);
        }
        if self.mail.deadline().is_some_and(|at| at <= now.mono) {
            self.mail.machine.handle(now, MessagesInput::Wakeup);
        }
        self.pump_messages(now);
    }

    /// Returns the rights that our statement or a fleet grants to a peer.
    fn rights_of(&self, now: Now, peer: NodeId) -> Rights {
        let trusted = self.is_trusted(now, peer);
        let covers = |service: &str| {
            trusted && service.parse::<Service>().is_ok_and(|service| self.allows(peer, &service))
        };
        Rights { trusted, message: covers(Service::MESSAGE), topic: covers(Service::TOPIC) }
    }

    pub(super) fn on_mail(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.active() {
            return;
        }
        let mail = match wire::decode(bytes) {
            Ok(mail) => mail,
            Err(_) => return self.on_garbage(now, id),
        };
        if !self.mail.up.contains_key(&peer) {
            // The peer may have become eligible since the last tick.
            self.tick_mail(now);
        }
        let rights = self.rights_of(now, peer);
        if !rights.trusted {
            self.counters.mail_refused += 1;
            return self.refuse_mail(id, &mail, Verdict::NotTrusted);
        }
        if let Mail::Deliver(parcels) = &mail {
            let is_message = rights.message && parcels.iter().any(|parcel| parcel.topic.is_none());
            match self.link_gate(now, id, is_message.then_some(Service::MESSAGE)) {
                Gate::Open => {}
                Gate::Wait => {
                    return self.hold_call(
                        now,
                        peer,
                        Call::Mail { link: id, bytes: bytes.to_vec() },
                    );
                }
                Gate::Closed(_) => return self.refuse_mail(id, &mail, Verdict::ScopeDenied),
            }
        }
        self.mail.machine.handle(now, MessagesInput::Mail { from: peer, mail, rights });
        self.pump_messages(now);
    }

    /// Refuses a batch with a single receipt.
    fn refuse_mail(&mut self, id: LinkId, mail: &Mail, verdict: Verdict) {
        if let Mail::Deliver(parcels) = mail
            && let Some(first) = parcels.first()
        {
            let receipts = Mail::Receipts(vec![Receipt { id: first.id, verdict }]);
            self.send(id, Message::Mail(wire::encode(&receipts)));
        }
    }

    /// Queues a message for a peer whose grant allows it.
    pub(super) fn send_message(
        &mut self,
        now: Now,
        peer: NodeId,
        draft: Draft,
    ) -> Result<Answer, Failure> {
        self.check_active()?;
        let service = Service::MESSAGE.parse().expect("a service name");
        self.check_scope(now, peer, &service)?;
        let sent = self.mail.machine.send(now, peer, draft);
        self.pump_messages(now);
        Ok(Answer::Sent { peer, id: sent.map_err(failure)? })
    }

    pub(super) fn on_message_command(
        &mut self,
        now: Now,
        command: MessageCommand,
    ) -> Result<Answer, Failure> {
        self.check_active()?;
        let messages = &mut self.mail.machine;
        let full = |full: LimitReached| Failure::Limit { what: full.what, max: full.max };
        let answer = match command {
            MessageCommand::Cancel(id) => Ok(Answer::Done { changed: messages.cancel(id) }),
            MessageCommand::Consume(list) => {
                Ok(Answer::Done { changed: messages.consume(&list) > 0 })
            }
            MessageCommand::Fetched { from, id, outcome } => {
                Ok(Answer::Done { changed: messages.fetched(from, id, outcome) })
            }
            MessageCommand::Listen(topics) => {
                messages.listen(topics).map(|changed| Answer::Done { changed }).map_err(full)
            }
            MessageCommand::Keep(topic, keep) => {
                messages.keep(topic, keep).map(|changed| Answer::Done { changed }).map_err(full)
            }
            MessageCommand::Publish { topic, body } => {
                let subscribers = messages.subscribers();
                let mut allowed: Vec<NodeId> = subscribers.into_iter().map(|(p, _)| p).collect();
                allowed.retain(|peer| {
                    self.rights_of(now, *peer).topic
                        && !self.is_rejected_for(now, *peer, Service::TOPIC)
                });
                let messages = &mut self.mail.machine;
                let sent = messages.publish(now, &topic, &body, |peer| allowed.contains(&peer));
                sent.map(|peers| Answer::Published { peers }).map_err(failure)
            }
        };
        self.pump_messages(now);
        answer
    }

    /// Reports whether the store is writable. While it is not, new messages stay with their senders.
    pub fn set_store_writable(&mut self, now: Now, writable: bool) {
        self.mail.machine.set_writable(writable);
        self.pump_messages(now);
    }

    /// Sends a connected peer's messages again, as if it had just connected.
    pub(super) fn restart_delivery(&mut self, now: Now, peer: NodeId) {
        if let Some(&(_, instance)) = self.mail.up.get(&peer) {
            self.mail.machine.handle(now, MessagesInput::PeerUp { peer, instance });
            self.pump_messages(now);
        }
    }

    /// Returns whether the peer's evidence lets it receive this mail. If not, the outbox retries.
    fn may_deliver(&mut self, now: Now, link: LinkId, mail: &Mail) -> bool {
        let Mail::Deliver(parcels) = mail else { return true };
        let has_event = parcels.iter().any(|parcel| parcel.topic.is_some());
        self.link_gate(now, link, has_event.then_some(Service::TOPIC)) == Gate::Open
    }

    fn pump_messages(&mut self, now: Now) {
        let mut batch = Batch::new();
        while let Some(output) = self.mail.machine.poll_output() {
            match output {
                MessagesOutput::Persist(write) => batch.push(Write::Message(write)),
                MessagesOutput::Send { to, mail } => {
                    // Messages and receipts are persisted before they are sent.
                    self.persist(std::mem::take(&mut batch));
                    if let Some((link, _)) = self.mail_link(now, to)
                        && self.may_deliver(now, link, &mail)
                    {
                        self.send(link, Message::Mail(wire::encode(&mail)));
                    }
                }
                MessagesOutput::Notify(event) => {
                    self.persist(std::mem::take(&mut batch));
                    self.notify(Event::Message(event));
                }
            }
        }
        self.persist(batch);
        if let Some(at) = self.mail.deadline() {
            self.wake_by(at);
        }
    }

    /// Returns unread messages, oldest first, including files not yet fetched.
    pub fn inbox(&self) -> impl Iterator<Item = &Incoming> {
        self.mail.machine.inbox()
    }

    /// Returns undelivered messages, ordered by peer and age.
    pub fn outbox(&self) -> impl Iterator<Item = (&Outgoing, OutgoingState)> {
        self.mail.machine.outbox()
    }

    /// Looks up an undelivered message.
    #[must_use]
    pub fn outgoing(&self, id: MessageId) -> Option<(&Outgoing, OutgoingState)> {
        self.mail.machine.outgoing(id)
    }

    /// Returns this agent's subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<Subscription> {
        self.mail.machine.subscriptions()
    }

    /// Returns the peers' subscriptions to this agent's topics.
    #[must_use]
    pub fn subscribers(&self) -> Vec<(NodeId, Subscription)> {
        self.mail.machine.subscribers()
    }
}

fn failure(error: SendError) -> Failure {
    match error {
        SendError::Full(LimitReached { what, max }) => Failure::Limit { what, max },
        SendError::Long(bytes) => Failure::Invalid(format!(
            "the message has {bytes} bytes but the limit is {}; send it as a file",
            crate::messages::limits::BODY_BYTES_MAX
        )),
        SendError::Malformed => Failure::Invalid("the message body does not match its type".into()),
    }
}
