//! Decides which outputs depend on which unsaved writes.
//!
//! Writes are numbered, and each leaves its *position* on the subjects that it changes. An output
//! that would acknowledge or reveal a subject waits for that position. Nothing that a call needs
//! depends on what a call writes: the peer's record, membership, addresses and pinned name.

use std::collections::BTreeMap;

use homing_types::{MessageId, NodeId, Record, cbor};

use crate::fleets::wire::{Exchange, FleetMessage};
use crate::io::{FleetCommand, LinkId, MessageCommand, MessageEvent, MessageWrite, ReferenceWrite};
use crate::message::Hello;
use crate::messages::wire::{self as mail, Mail};
use crate::records::own::half_life;
use crate::references::wire::{self as notes, ReferenceMessage};
use crate::{Agent, Answer, Command, Event, Message, Output, Write};

/// What ends the wait for a write, besides its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A disk that stalls or fails, because calls need the output.
    UntilStall,
    /// A write that fails, because the output is still useful without it.
    UntilFault,
    /// Nothing, because the output is a promise.
    UntilSaved,
}

/// Something that a write changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Any write or audit entry.
    Everything,
    /// This agent's record.
    OwnRecord,
    /// The trust floor in that record.
    TrustFloor,
    /// Any trust statement, or offer of one.
    Statements,
    /// The statement with these bytes.
    Statement(Vec<u8>),
    /// The inbox, the outbox and the subscriptions.
    Messages,
    /// One message, or the verdict on it.
    Message(MessageId),
    /// Any reference of this agent.
    OwnReferences,
    /// The value of this agent's reference with this public key.
    ReferenceValue([u8; 32]),
    /// A reference that is kept for a peer.
    KeptReference(NodeId),
    /// The logs that this agent witnesses.
    Witnessed,
    /// The notices of any fleet.
    Ledgers,
    /// This agent's memberships, and the uses of invitations that it counts.
    OwnMemberships,
    /// What the held messages of one protocol on a link wait for; `None` is the link's set-up.
    LinkOrder(LinkId, Option<&'static str>),
    /// What a link has to deliver before it closes.
    LinkBacklog(LinkId),
}

/// The position that an output waits for under each kind of [`Wait`], or zero.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need([u64; 3]);

impl Need {
    /// Returns the latest position that is awaited at least as firmly as `wait`.
    pub(super) fn position(self, wait: Wait) -> u64 {
        self.0[wait as usize..].iter().copied().max().unwrap_or(0)
    }

    fn and(self, other: Self) -> Self {
        Self(std::array::from_fn(|wait| self.0[wait].max(other.0[wait])))
    }
}

/// The subjects that have unsaved changes.
#[derive(Debug, Default)]
pub(super) struct Unsaved {
    positions: BTreeMap<Subject, u64>,
    /// The latest statement of each pair, so that a peer cannot fill `positions` during an outage.
    statements: BTreeMap<(NodeId, NodeId), Subject>,
    /// This agent's latest record, saved or not.
    own: Option<Record>,
    /// Its last record before an unsaved trust floor.
    before_floor: Option<Record>,
}

impl Unsaved {
    pub(super) fn mark(&mut self, subject: Subject, position: u64) {
        let latest = self.positions.entry(subject).or_default();
        *latest = position.max(*latest);
    }

    pub(super) fn on_write(&mut self, write: &Write, position: u64) {
        let subject = match write {
            Write::OwnRecord(record) => {
                let before = self.own.replace(record.clone());
                let is_raised = match &before {
                    Some(before) => record.trust_floor > before.trust_floor,
                    // A run's first record may also just repeat the stored floor.
                    None => self.positions.contains_key(&Subject::Statements),
                };
                if is_raised {
                    if !self.positions.contains_key(&Subject::TrustFloor) {
                        self.before_floor = before;
                    }
                    self.mark(Subject::TrustFloor, position);
                }

                // The queue has no wall clock, so it keeps the earlier record only if that stays
                // valid until the next renewal.
                self.before_floor.take_if(|it| it.expires < record.issued.after(half_life(record)));
                Subject::OwnRecord
            }
            Write::Statement(statement) => {
                let pair = (statement.from.node_id(), statement.to);
                let subject = Subject::Statement(statement.bytes().to_vec());
                if let Some(replaced) = self.statements.insert(pair, subject.clone()) {
                    self.positions.remove(&replaced);
                }
                self.mark(Subject::Statements, position);
                subject
            }
            Write::ShareOffers(_) => Subject::Statements,
            Write::Message(write) => {
                self.mark(Subject::Messages, position);
                match write {
                    MessageWrite::Outgoing(message) => Subject::Message(message.parcel.id),
                    MessageWrite::Seen(seen) => Subject::Message(seen.id),
                    _ => return,
                }
            }
            Write::Reference(ReferenceWrite::Own(_)) => Subject::OwnReferences,
            Write::Reference(ReferenceWrite::Version { version, .. }) => {
                Subject::ReferenceValue(version.ipns.key().0)
            }
            Write::Reference(ReferenceWrite::Known(known)) if known.kept.is_some() => {
                Subject::KeptReference(known.slot.key)
            }
            Write::Witness(_) => Subject::Witnessed,
            Write::Fleet(row) if row.is_notice() => Subject::Ledgers,
            Write::Fleet(row) if row.is_own() => Subject::OwnMemberships,
            _ => return,
        };

        self.mark(subject, position);
    }

    /// Keeps later messages on a link from overtaking one that is held.
    pub(super) fn on_held(&mut self, link: LinkId, message: &Message, need: Need) {
        self.mark(Subject::LinkOrder(link, protocol_of(message)), need.position(Wait::UntilStall));
        self.mark(Subject::LinkBacklog(link), need.position(Wait::UntilFault));
    }

    pub(super) fn on_saved(&mut self, saved: u64) {
        self.positions.retain(|_, position| *position > saved);
        self.statements.retain(|_, subject| self.positions.contains_key(&*subject));
    }

    /// Puts the earlier record into a `Hello` that would show an unsaved trust floor. Returns the
    /// record that it had, and what that waits for.
    pub(super) fn hide_floor(&self, hello: &mut Hello) -> Option<(Need, Message)> {
        let need = self.need(&Subject::TrustFloor, Wait::UntilSaved);
        let earlier = self.before_floor.as_ref().filter(|_| need.position(Wait::UntilSaved) > 0)?;
        let record = std::mem::replace(&mut hello.record, earlier.bytes().to_vec());
        Some((need, Message::Records(vec![record.into()])))
    }

    pub(super) fn need(&self, subject: &Subject, wait: Wait) -> Need {
        let mut need = Need::default();
        need.0[wait as usize] = self.positions.get(subject).copied().unwrap_or(0);
        need
    }

    /// Returns what an output waits for. For a reply, `wait` comes from [`reply_wait`].
    pub(super) fn need_of(&self, output: &Output, wait: Option<Wait>) -> Need {
        match (output, wait) {
            (Output::Reply { answer: Ok(Answer::Sent { id, .. }), .. }, Some(wait)) => {
                self.need(&Subject::Message(*id), wait)
            }
            (Output::Reply { answer: Ok(_), .. }, Some(wait)) => {
                self.need(&Subject::Everything, wait)
            }
            (Output::Send { message, .. }, _) if message.is_liveness() => Need::default(),
            (Output::Send { link, message: Message::Bye(_) } | Output::Close { link, .. }, _) => {
                let backlog = self.need(&Subject::LinkBacklog(*link), Wait::UntilFault);
                backlog.and(self.order(*link, None))
            }
            (Output::Send { link, message }, _) => {
                let order = self.order(*link, None).and(self.order(*link, protocol_of(message)));
                order.and(self.of_message(message)).and(self.of_floor(message))
            }
            (Output::Notify(event), _) => subject_of(event)
                .map_or_else(Need::default, |subject| self.need(&subject, Wait::UntilFault)),
            // Above all, the end of a peer's access never waits.
            _ => Need::default(),
        }
    }

    fn order(&self, link: LinkId, protocol: Option<&'static str>) -> Need {
        self.need(&Subject::LinkOrder(link, protocol), Wait::UntilStall)
    }

    fn promise(&self, subjects: impl IntoIterator<Item = Subject>) -> Need {
        let needs = subjects.into_iter().map(|subject| self.need(&subject, Wait::UntilSaved));
        needs.fold(Need::default(), Need::and)
    }

    fn of_message(&self, message: &Message) -> Need {
        // No link opens without the record, so an outage does not hold it. Its sequence follows the
        // clock, which also protects an agent that has lost its store.
        let record = self.need(&Subject::OwnRecord, Wait::UntilStall);

        match message {
            Message::Hello(_) | Message::Records(_) | Message::Answer(_) | Message::Gossip(_) => {
                record
            }
            Message::Trust(sync) => {
                self.promise(sync.mine.iter().chain(&sync.yours).cloned().map(Subject::Statement))
            }
            Message::ClaimGranted(..) => self.promise([Subject::Statements]),
            Message::Mail(bytes) => match mail::decode(bytes) {
                Ok(Mail::Deliver(all)) => self.promise(all.iter().map(|p| Subject::Message(p.id))),
                Ok(Mail::Receipts(all)) => self.promise(all.iter().map(|r| Subject::Message(r.id))),
                // It promises nothing, and must not arrive after the events of its topic.
                Ok(Mail::Kept(..)) => Need::default(),
                _ => self.need(&Subject::Messages, Wait::UntilFault),
            },
            Message::Reference(bytes) => match notes::decode(bytes) {
                Ok(ReferenceMessage::Receipt(it)) => self.promise([Subject::KeptReference(it.key)]),
                _ => self.of_references(bytes),
            },
            Message::Dht(bytes) => record.and(self.of_references(bytes)),
            Message::Fleet(bytes) => self.of_fleet(bytes, record),
            Message::Audit(_) => self.promise([Subject::Witnessed]),
            _ => Need::default(),
        }
    }

    /// Holds a raised trust floor until the grants that were reissued with it are saved. If a crash
    /// lost them, the floor would come back from a peer and revoke every stored grant.
    fn of_floor(&self, message: &Message) -> Need {
        let need = self.need(&Subject::TrustFloor, Wait::UntilSaved);
        // A link cannot open without a `Hello`, so `hide_floor` swaps its record instead.
        if need.position(Wait::UntilSaved) == 0 || matches!(message, Message::Hello(_)) {
            return Need::default();
        }
        // Every record since the raise contains these bytes, in whichever message it travels.
        let floor = self.own.as_ref().and_then(|own| own.trust_floor).map(|it| cbor::encode(&it));
        let sent = message.encode();
        let is_shown = floor.is_some_and(|floor| sent.windows(floor.len()).any(|it| it == floor));
        if is_shown { need } else { Need::default() }
    }

    /// Searches for the public key that every encoded reference contains (`spec/17-references.md`).
    fn of_references(&self, bytes: &[u8]) -> Need {
        let all = Subject::ReferenceValue([0; 32])..=Subject::ReferenceValue([0xff; 32]);
        let shown = self.positions.range(all).map(|(subject, _)| subject.clone()).filter(|subject| {
            matches!(subject, Subject::ReferenceValue(key) if bytes.windows(32).any(|it| it == key))
        });
        // A renewal repeats a value that is saved.
        self.promise(shown).and(self.need(&Subject::OwnReferences, Wait::UntilStall))
    }

    fn of_fleet(&self, bytes: &[u8], record: Need) -> Need {
        match FleetMessage::decode(bytes) {
            // A use that was forgotten could be given away again.
            Ok(FleetMessage::About(_, Exchange::Certificate(_))) => {
                self.promise([Subject::OwnMemberships])
            }
            // An empty list acknowledges a delivery.
            Ok(FleetMessage::About(_, Exchange::Notices { notices, .. })) if notices.is_empty() => {
                self.need(&Subject::Ledgers, Wait::UntilFault)
            }
            // A removal must spread at once, and holds whether or not this node remembers it.
            Ok(FleetMessage::About(_, Exchange::Notices { .. })) => Need::default(),
            _ => record.and(self.need(&Subject::OwnMemberships, Wait::UntilStall)),
        }
    }
}

/// Names a message's protocol if no other message relies on coming after it.
fn protocol_of(message: &Message) -> Option<&'static str> {
    use Message::{Audit, Dht, Gossip, Mail, Reference};
    matches!(message, Audit(_) | Dht(_) | Gossip(_) | Mail(_) | Reference(_))
        .then(|| message.kind())
}

/// Returns what an event reports as done, if a crash could undo that.
fn subject_of(event: &Event) -> Option<Subject> {
    match event {
        Event::Message(MessageEvent::Arrived(message)) => Some(Subject::Message(message.parcel.id)),
        Event::Message(_) => Some(Subject::Messages),
        Event::TrustChanged { .. }
        | Event::TrustRestored { .. }
        | Event::KeyChanged { .. }
        | Event::Attestation { .. }
        | Event::LogForked { .. }
        | Event::Fleet(_)
        | Event::Reference(_) => Some(Subject::Everything),
        _ => None,
    }
}

/// Returns how a successful answer to `command` waits for the disk, if it does.
pub fn reply_wait(command: &Command, agent: &Agent) -> Option<Wait> {
    use MessageCommand::{Consume, Fetched, Redirect};
    if needs_store(command, agent) {
        return Some(Wait::UntilSaved);
    }
    // These also work while nothing can be saved.
    let writes = matches!(
        command,
        Command::Messages(Consume(_) | Fetched { .. } | Redirect { .. })
            | Command::Fleet(FleetCommand::Confirm(_))
            | Command::Attestation(_)
            | Command::Offer { .. }
            | Command::OfferBatch(_)
            | Command::SetCard(_)
            | Command::Retire(_)
    );
    writes.then_some(Wait::UntilFault)
}

/// Returns whether a successful answer to `command` promises that a change is on disk.
fn needs_store(command: &Command, agent: &Agent) -> bool {
    match command {
        Command::Handshake { .. }
        | Command::Approve { .. }
        | Command::ApproveIf { .. }
        | Command::Reject { .. }
        | Command::Revoke { .. }
        | Command::ResetTrust { .. }
        | Command::Share(_)
        | Command::ConfirmStatements(_)
        | Command::BeyondPolicy(_)
        | Command::Limited(..)
        | Command::Offering(..)
        | Command::Answering(..)
        | Command::Alias { .. }
        | Command::Send { .. }
        | Command::Reference(_)
        | Command::Cosign(_)
        | Command::Fleet(
            FleetCommand::Join { .. }
            | FleetCommand::Offer(..)
            | FleetCommand::Leave(_)
            | FleetCommand::Reclaim(_)
            | FleetCommand::Publish(_)
            | FleetCommand::DeclareComplete(_)
            | FleetCommand::PassOn(_),
        )
        | Command::Messages(MessageCommand::Cancel(_) | MessageCommand::Keep(..)) => true,
        Command::Messages(MessageCommand::Publish { topic, .. }) => {
            agent.subscribers().iter().any(|(_, wanted)| wanted.keep && wanted.topic == *topic)
        }
        _ => false,
    }
}
