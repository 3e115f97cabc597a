//! Connects [`crate::messages`] to the agent.
//!
//! A sender needs access to the receiver's service `message`, and a subscriber to the publisher's
//! `topic`. `calls` gets the links to members, and `names` follows a name to its next holder.

mod calls;
mod names;
mod obstacles;

use std::collections::BTreeMap;
use std::mem::take;

use homing_types::{InstanceId, Mono, NodeId, Service};

use super::{Budget, Protocol};
use crate::agent::access::built_in;
use crate::agent::authorization::{Call, Gate};
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::state::{Setup, State};
use crate::agent::touched::{Partners, Review};
use crate::io::{
    Answer, Batch, Command, Draft, Envelope, Event, EvidenceStatus, Failure, LinkId,
    MessageCommand, MessageEvent, PeerRef, Verdict, Write,
};
use crate::message::Message;
use crate::messages::wire::{self, Mail, Receipt};
use crate::messages::{
    LimitReached, Messages, MessagesInput, MessagesOutput, Rights, SendError, Standing,
};
pub(crate) use obstacles::obstacle;

/// The agent's messaging state.
pub(crate) struct MailState {
    pub machine: Messages,
    /// The peers that the protocol considers connected.
    up: Partners<(LinkId, InstanceId)>,
    /// The machine's deadline, which takes a pass over its queues to find.
    wakeup: Option<Mono>,
    calls: calls::Calls,
    /// Whether a name that a message waits for may have a new holder.
    are_holders_stale: bool,
}

impl MailState {
    pub(crate) fn new(Setup { now, me, stored, rng, .. }: &mut Setup<'_>) -> Self {
        let machine = Messages::new(*me, rng.bytes(), take(&mut stored.messages), *now);
        let wakeup = machine.next_wakeup();
        Self {
            machine,
            up: Partners::new(link_to),
            wakeup,
            calls: calls::Calls::default(),
            are_holders_stale: true,
        }
    }
}

impl Part for Context<'_, MailState> {
    fn on_change(&mut self, change: &Change) {
        self.own().up.touched.note(change);
        self.review_wanted_after(change);

        match change {
            Change::CommandResolved { request, peer, command } => {
                if let Command::Send { peer: reference, draft } = &**command {
                    let outcome = self.send_message(reference, *peer, draft.clone());
                    self.finish(*request, outcome);
                }
            }
            // The peer's messages are sent again, as if it had just connected.
            Change::EvidenceAccepted(peer) | Change::KeyChecked(peer) => {
                if let Some(&(_, instance)) = self.mail.up.all().get(peer) {
                    self.feed(MessagesInput::PeerUp { peer: *peer, instance });
                    self.pump();
                }
            }
            Change::LinkUp { peer, .. } if self.dialer.is_seed(*peer) => self.call_listeners(),
            Change::AccessChanged(_) => self.own().are_holders_stale = true,
            Change::ContactDropped(peer) => self.own().machine.forget_listener(*peer),
            Change::RecordAccepted { record, .. } => self.on_record(record.node_id()),
            Change::AvailabilityChanged(peer) if *peer == self.me => {
                let draining = self.availability.is_draining();
                self.own().machine.set_draining(draining);
                self.pump();
            }
            Change::StopRequested => {
                let now = self.now.mono;
                self.own().machine.flush_reports(now);
                self.pump();
            }
            _ => {}
        }
    }

    fn tick(&mut self) {
        if !self.is_active() {
            return;
        }
        self.update_peers();
        self.follow_names();
        self.mail.up.check(self);
        if self.mail.wakeup.is_some_and(|at| at <= self.now.mono) {
            self.feed(MessagesInput::Wakeup);
            self.pump();
        }
        self.review_calls();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let all = [self.mail.wakeup, self.mail.calls_deadline()];
        all.into_iter().flatten().min().filter(|_| self.is_active())
    }
}

impl Protocol for Context<'_, MailState> {
    /// This binds only strangers; see `admit_message`.
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 256, shed: |c| c.mail_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.is_active() || self.connections.caller_on(link).is_none() {
            return;
        }
        let Ok(mail) = wire::decode(bytes) else { return self.emit(Change::GarbageReceived(link)) };

        if !self.mail.up.contains(peer) {
            // The peer may have become eligible since the last tick.
            self.own().up.touch(peer);
            self.update_peers();
        }

        let access = self.access(self.now, peer);
        let may_use = |service| access.incoming(&built_in(service)).is_permitted();
        let (message, topic) = (may_use(Service::MESSAGE), may_use(Service::TOPIC));
        let rights = Rights { trusted: access.relation().is_trusted(), message, topic };
        if !rights.trusted {
            self.counters().mail_refused += 1;
            return self.refuse(link, peer, &mail, Verdict::NotTrusted);
        }

        if let Mail::Deliver(parcels) = &mail {
            let is_message = message && parcels.iter().any(|parcel| parcel.topic.is_none());
            match self.gate_on(link, is_message.then_some(Service::MESSAGE)) {
                Gate::Open => {}
                Gate::Wait => {
                    return self
                        .emit(Change::HoldCall(peer, Call::Mail { link, bytes: bytes.to_vec() }));
                }
                Gate::Closed(_) => return self.refuse(link, peer, &mail, Verdict::ScopeDenied),
            }
            if let Some(first) = parcels.iter().find(|parcel| !message && parcel.topic.is_none()) {
                self.report_refusal(peer, first, Verdict::ScopeDenied);
            }
        }

        // What a draining holder refuses is free to follow its name again.
        let is_draining = matches!(&mail,
            Mail::Receipts(all) if all.iter().any(|receipt| receipt.draining == Some(true)));
        self.feed(MessagesInput::Mail { from: peer, mail, rights });
        self.pump();
        if is_draining {
            self.own().are_holders_stale = true;
            self.follow_names();
        }
    }
}

impl Context<'_, MailState> {
    fn feed(&mut self, input: MessagesInput) {
        let now = self.now;
        // A new link starts the peer's queue, and an answer can put copies back into it.
        if let MessagesInput::PeerUp { peer, .. }
        | MessagesInput::Mail {
            from: peer, mail: Mail::Receipts(_) | Mail::Taken(..), ..
        } = &input
        {
            self.follow_denials(*peer);
        }
        self.own().machine.handle(now, input);
    }

    fn follow_denials(&mut self, peer: NodeId) {
        let now = self.now;
        let withheld = obstacles::withheld(self, now, peer);
        self.own().machine.withhold(peer, withheld);
    }

    fn update_peers(&mut self) {
        let Review { mut peers, changes } = self.review_partners(|mail| &mut mail.up);
        peers.retain(|peer| self.mail.machine.recipients().contains(peer));
        if peers.is_empty() && changes.is_empty() {
            return;
        }
        for peer in peers {
            self.follow_denials(peer);
        }
        for (peer, up) in changes {
            self.feed(match up {
                Some((_, instance)) => MessagesInput::PeerUp { peer, instance },
                None => MessagesInput::PeerDown { peer },
            });
        }
        self.pump();
    }

    /// Checks the evidence of a link's peer for any traffic, or for one of our built-in services.
    fn gate_on(&mut self, link: LinkId, service: Option<&'static str>) -> Gate {
        let Some((peer, endpoint)) = self.connections.caller_on(link) else {
            return Gate::Closed("the link has closed".into());
        };
        let (access, service) = (self.access(self.now, peer).at(endpoint), service.map(built_in));
        let evidence = match &service {
            Some(service) => access.incoming(service).evidence,
            None => access.grant_evidence(),
        };
        self.gate(peer, service.as_ref(), &evidence)
    }

    /// Refuses a batch with a single receipt.
    fn refuse(&mut self, link: LinkId, peer: NodeId, mail: &Mail, verdict: Verdict) {
        if let Mail::Deliver(parcels) = mail
            && let Some(first) = parcels.first()
        {
            let receipts = Mail::Receipts(vec![Receipt::new(first.id, verdict)]);
            self.send(link, Message::Mail(wire::encode(&receipts)));
            self.report_refusal(peer, first, verdict);
        }
    }

    fn report_refusal(&mut self, from: NodeId, parcel: &Envelope, verdict: Verdict) {
        let summary = parcel.summary();
        self.notify(Event::Message(MessageEvent::Refused { from, summary, verdict }));
    }

    /// Queues a message for a peer that lets this agent send one.
    fn send_message(&mut self, reference: &PeerRef, peer: NodeId, draft: Draft) -> Outcome {
        let now = self.now;
        self.check_active()?;
        if self.directory.known.is_retired(peer) {
            return Err(Failure::Retired { peer });
        }
        self.access(now, peer).on_return().outgoing(&built_in(Service::MESSAGE)).check()?;
        // Earlier messages to the name go first.
        self.follow_names();
        let addressee = self.addressee(reference, peer, draft.tag.as_ref());
        let sent = self.own().machine.send_to(now, peer, addressee, draft);
        self.pump();
        Ok(Answer::Sent { peer, id: sent.map_err(failure)? })
    }

    pub(crate) fn on_command(&mut self, command: MessageCommand) -> Outcome {
        self.check_active()?;

        let (now, messages) = (self.now, &mut self.own().machine);
        let done = |changed| Answer::Done { changed };
        let full = |full: LimitReached| failure(SendError::Full(full));
        let answer = match command {
            MessageCommand::Cancel(id) => Ok(done(messages.cancel(id))),
            MessageCommand::Consume(list) => Ok(done(messages.consume(now, &list) > 0)),
            MessageCommand::Redirect { id, to } => {
                self.access(now, to).outgoing(&built_in(Service::MESSAGE)).check()?;
                Ok(done(self.own().machine.redirect(now, id, to)))
            }
            MessageCommand::Fetched { from, id, outcome } => {
                Ok(done(messages.fetched(from, id, outcome)))
            }
            MessageCommand::Listen(topics) => messages.listen(topics).map(done).map_err(full),
            MessageCommand::ListenTo(peers) => Ok(done(self.listen_to(peers))),
            MessageCommand::Keep(topic, keep) => messages.keep(topic, keep).map(done).map_err(full),
            MessageCommand::DropSubscriber(peer, topic) => {
                Ok(done(messages.drop_subscriber(peer, topic)))
            }
            MessageCommand::Publish { topic, body } => {
                let subscribers = messages.subscribers().into_iter();
                let standings: BTreeMap<_, _> = subscribers
                    .filter(|(_, subscription)| subscription.topic == topic)
                    .map(|(peer, _)| (peer, self.standing(peer)))
                    .collect();
                let sent = self.own().machine.publish(now, &topic, &body, |peer| standings[&peer]);
                sent.map(Answer::Event).map_err(failure)
            }
        };

        self.pump();
        answer
    }

    fn standing(&self, subscriber: NodeId) -> Standing {
        if !self.may_subscribe(subscriber) {
            Standing::Denied
        } else if self.is_replaced(subscriber) {
            Standing::Replaced
        } else if self.access(self.now, subscriber).is_away() {
            Standing::Away
        } else {
            Standing::Present
        }
    }

    /// Returns whether to queue an event for a subscriber. Missing evidence only delays delivery.
    fn may_subscribe(&self, peer: NodeId) -> bool {
        let topic = built_in(Service::TOPIC);
        self.access(self.now, peer).on_return().incoming(&topic).check().is_ok_and(|evidence| {
            !matches!(evidence.status, EvidenceStatus::Rejected(_))
                || self.authorization.is_untracked(peer, &topic, &evidence)
        })
    }

    pub(crate) fn set_writable(&mut self, writable: bool) {
        self.own().machine.set_writable(writable);
        self.pump();
    }

    /// Returns whether the peer may receive this mail. If not, the outbox retries.
    fn may_deliver(&mut self, link: LinkId, peer: NodeId, mail: &Mail) -> bool {
        let Mail::Deliver(parcels) = mail else { return true };
        // Access can have ended since the last tick.
        let now = self.now;
        let withheld = obstacles::withheld(self, now, peer);
        if parcels.iter().any(|parcel| withheld.covers(parcel)) {
            return false;
        }
        let has_event = parcels.iter().any(|parcel| parcel.topic.is_some());
        self.gate_on(link, has_event.then_some(Service::TOPIC)) == Gate::Open
    }

    fn pump(&mut self) {
        let mut batch = Batch::new();
        while let Some(output) = self.own().machine.poll_output() {
            match output {
                MessagesOutput::Persist(write) => batch.push(Write::Message(write)),
                MessagesOutput::Send { to, mail } => {
                    // Messages and receipts are persisted before they are sent.
                    self.persist(take(&mut batch));
                    let link = link_to(self, to);
                    // Of two links, the one that was heard last is best, and no change says so.
                    if link.as_ref() != self.mail.up.all().get(&to) {
                        self.own().up.touch(to);
                    }
                    if let Some((link, _)) = link
                        && self.may_deliver(link, to, &mail)
                    {
                        let message = Message::Mail(wire::encode(&mail));
                        // A report has no answer, but the sender must get it over a link that works.
                        if matches!(mail, Mail::Deliver(_) | Mail::Check(..) | Mail::Taken(..)) {
                            self.send_request(link, message);
                        } else {
                            self.send(link, message);
                        }
                    }
                }
                MessagesOutput::Notify(event) => {
                    self.persist(take(&mut batch));
                    self.notify(Event::Message(event));
                }
                MessagesOutput::Call(peer) => self.call(peer),
            }
        }

        self.persist(batch);
        self.own().wakeup = self.mail.machine.next_wakeup();
        for peer in self.own().machine.take_turnover() {
            self.note_need(peer);
        }
    }
}

/// Returns the best link to an admitted peer, with the peer's instance.
fn link_to(state: &State, peer: NodeId) -> Option<(LinkId, InstanceId)> {
    let link = state.connections.usable_link(peer).filter(|_| state.is_admitted(peer))?;
    Some((link.id, link.proven?.instance))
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
