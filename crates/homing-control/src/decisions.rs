//! The table in which the driver publishes the core's recent decisions about calls.
//!
//! Streams read it, and ask the core only on a miss. It decides nothing itself, and holds no denial.
//! Three rules keep an entry from outliving what it rests on:
//!
//! * Only the driver's task writes, so an entry reflects the core's latest state.
//! * Every input and output empties the table before it takes effect, except for the few that are
//!   listed here as routine. A new kind is therefore safe without a change to this file.
//! * An entry lasts for [`LIFETIME`] at most, and is made only if access lasts as long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_api::fleets::Membership;
use homing_api::peers::PeerSummary;
use homing_core::access::Verdict;
use homing_core::io::PeerRef;
use homing_core::{Agent, Answer, Command, Input, Output};
use homing_os::clock::Clock;
use homing_types::permit::Permit;
use homing_types::{InstanceId, NodeId, Now, Service};
use parking_lot::Mutex;

/// How long an entry lasts. The miss that follows tells the core that the peer is still in use.
const LIFETIME: Duration = Duration::from_secs(1);
/// The size at which the table starts again, with room for several entries for each link.
const ENTRIES_MAX: usize = 16_384;

/// A peer's name and address, and its memberships in this agent's fleets.
pub type Caller = (PeerSummary, Vec<Membership>);
/// The agent that a name means, and its endpoint if it is linked and not draining.
pub type Holder = (NodeId, Option<InstanceId>);

/// A command whose answer can be published.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// Whether the owner of an endpoint may use a local service.
    Authorize(InstanceId, Service),
    /// Where to open a stream to a peer's service.
    Connect(PeerRef, Service),
}

impl Question {
    /// Returns what a command asks, if it is one of these.
    pub fn of(command: &Command) -> Option<Self> {
        match command {
            Command::Authorize { endpoint, service } => {
                Some(Self::Authorize(*endpoint, service.clone()))
            }
            Command::Connect { peer, service, .. } => {
                Some(Self::Connect(peer.clone(), service.clone()))
            }
            _ => None,
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Answer(Question),
    Holder(PeerRef),
    Caller(NodeId),
    Permit { peer: NodeId, service: Service, is_incoming: bool },
}

#[derive(Clone, Debug)]
enum Entry {
    Answer(Answer),
    Holder(Holder),
    Caller(Caller),
    Permit(Arc<Permit>),
}

#[derive(Debug, Default)]
struct Table {
    /// The time of the oldest entry, with which all of them end.
    since: Now,
    entries: BTreeMap<Key, Entry>,
}

impl Table {
    /// Both clocks count, because grants end by the wall clock, which can be set.
    fn is_current(&self, now: Now) -> bool {
        now.mono.since(self.since.mono) < LIFETIME && now.wall.since(self.since.wall) < LIFETIME
    }
}

/// The published decisions of one agent.
#[derive(Debug)]
pub struct Decisions {
    clock: Clock,
    table: Mutex<Table>,
}

impl Decisions {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, table: Mutex::default() }
    }

    /// Returns the core's answer to a question, if it is published.
    pub fn answer(&self, question: Question) -> Option<Answer> {
        let Entry::Answer(answer) = self.read(&Key::Answer(question))? else { return None };
        Some(answer)
    }

    /// Returns what the caller of a published call may do at its service.
    pub fn permit(
        &self,
        peer: NodeId,
        service: &Service,
        is_incoming: bool,
    ) -> Option<Arc<Permit>> {
        let key = Key::Permit { peer, service: service.clone(), is_incoming };
        let Entry::Permit(permit) = self.read(&key)? else { return None };
        Some(permit)
    }

    /// Describes the other side of a published call.
    pub fn caller(&self, peer: NodeId) -> Option<Caller> {
        let Entry::Caller(caller) = self.read(&Key::Caller(peer))? else { return None };
        Some(caller)
    }

    pub(crate) fn holder(&self, reference: &PeerRef) -> Option<Holder> {
        let Entry::Holder(holder) = self.read(&Key::Holder(reference.clone()))? else {
            return None;
        };
        Some(holder)
    }

    /// Empties the table before the core handles an input, unless that is a probe, a timer or a call.
    /// If one of those ends any access, an output says so, as it must for the open streams.
    pub fn before_input(&self, input: &Input) {
        let is_routine = match input {
            Input::Wakeup | Input::LinkAlive { .. } => true,
            Input::Message { message, .. } => message.is_liveness(),
            Input::Command { command, .. } => matches!(
                command,
                Command::Authorize { .. } | Command::Connect { .. } | Command::Replicas { .. }
            ),
            _ => false,
        };
        if !is_routine {
            self.clear();
        }
    }

    /// Empties the table before an output is performed or held back, unless it changes nothing here.
    pub fn before_output(&self, output: &Output) {
        if !matches!(output, Output::Send { .. } | Output::Dial { .. } | Output::Reply { .. }) {
            self.clear();
        }
    }

    /// Withdraws every decision.
    pub fn clear(&self) {
        self.table.lock().entries.clear();
    }

    /// Publishes an answer, with everything else that its stream will ask for.
    pub fn publish(&self, agent: &Agent, question: Question, answer: &Answer) {
        if self.answer(question.clone()).is_some() {
            return;
        }

        let now = self.clock.now();
        let end = Now { mono: now.mono.after(LIFETIME), wall: now.wall.after(LIFETIME) };

        // The command may have waited, so its endpoint or name can have another owner by now.
        let (peer, service, at_first, at_end) = match (&question, answer) {
            (Question::Authorize(endpoint, service), &Answer::Authorized { peer })
                if agent.owner_of(*endpoint) == Some(peer) =>
            {
                let decide = |time| agent.access(time, peer).at(*endpoint).incoming(service);
                (peer, service.clone(), decide(now), decide(end))
            }
            (Question::Connect(reference, service), &Answer::Connected { peer, .. })
                if self.resolve(agent, reference).is_some_and(|holder| holder.0 == peer) =>
            {
                let decide = |time| agent.access(time, peer).outgoing(service);
                (peer, service.clone(), decide(now), decide(end))
            }
            _ => return,
        };

        // Access can end with time alone, which no input announces, so it must hold at both ends of
        // the entry's life.
        let is_allowed = at_first.verdict == Verdict::Allow && at_end.verdict == Verdict::Allow;
        if !is_allowed || at_first.permit != at_end.permit {
            return;
        }

        let is_incoming = matches!(question, Question::Authorize(..));
        let permit = Entry::Permit(Arc::new(at_first.permit));
        self.write(now, Key::Permit { peer, service, is_incoming }, permit);
        self.write(now, Key::Caller(peer), Entry::Caller(read_caller(agent, now, peer)));
        self.write(now, Key::Answer(question), Entry::Answer(answer.clone()));
    }

    /// Asks the core whom a name means. The answer is published only for a linked peer, because
    /// another can lose its name without an output.
    pub(crate) fn resolve(&self, agent: &Agent, reference: &PeerRef) -> Option<Holder> {
        let now = self.clock.now();
        let peer = agent.resolve_locally(now, reference).ok()?;
        let endpoint = agent.serving_endpoint(peer);
        let holder = (peer, endpoint);
        if endpoint.is_some() {
            self.write(now, Key::Holder(reference.clone()), Entry::Holder(holder));
        }
        Some(holder)
    }

    fn read(&self, key: &Key) -> Option<Entry> {
        let table = self.table.lock();
        table.entries.get(key).filter(|_| table.is_current(self.clock.now())).cloned()
    }

    fn write(&self, now: Now, key: Key, entry: Entry) {
        let mut table = self.table.lock();
        if !table.is_current(now) || !(1..ENTRIES_MAX).contains(&table.entries.len()) {
            *table = Table { since: now, entries: BTreeMap::new() };
        }
        table.entries.insert(key, entry);
    }
}

/// Describes a peer from the core's state.
pub fn read_caller(agent: &Agent, now: Now, peer: NodeId) -> Caller {
    let summary = crate::events::summary(agent, peer, now);
    (summary, crate::memberships::shared_memberships(agent, now, peer))
}
