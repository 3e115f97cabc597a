//! The state of one simulated process: an agent's core and its driver.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::Agent;
use homing_core::io::{Answer, DialId, DialTarget, Door, Failure, LinkId, RequestId};
use homing_types::{InstanceId, Mono, NodeId};

use super::driver::Driver;
use super::hostile::Hostile;
use super::link::{LinkIx, RelayIx};
use super::network::{HostIx, Socket};

/// How long the transport must have had no relay, or heard no peer, before it says so.
const CUT_OFF_AFTER: Duration = Duration::from_millis(2_500);

/// The index of an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AgentIx(pub usize);

/// The index of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunIx(pub usize);

/// The program being run.
pub enum Process {
    /// The real core.
    Agent(Box<Agent>),
    /// An adversary that speaks the protocol.
    Hostile(Box<Hostile>),
    /// The run is over.
    Exited,
}

/// A command awaiting its reply.
#[derive(Clone, Copy, Debug)]
pub struct PendingCommand {
    /// When the command was issued.
    pub since: Mono,
    /// The deadline for the reply.
    pub until: Mono,
    /// The command's type, which determines how its reply is handled.
    pub about: CommandKind,
}

/// The command's type, which determines how its reply is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandKind {
    /// Any other command.
    Other,
    /// Authorises an incoming stream.
    Authorize {
        /// Index of the stream.
        stream: usize,
    },
    /// Opens an outgoing stream.
    Connect,
    /// Shuts down the run.
    Stop,
}

/// An attempt to connect.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The endpoint being dialled.
    pub target: DialTarget,
    /// The start time.
    pub since: Mono,
}

/// A command's result.
#[derive(Clone, Debug)]
pub struct CommandResult {
    /// When it was answered.
    pub at: Mono,
    /// The core's reply.
    pub answer: Result<Answer, Failure>,
}

/// One run of an agent, from start to exit.
pub struct Run {
    /// The agent's index.
    pub agent: AgentIx,
    /// The agent's node ID.
    pub node_id: NodeId,
    /// The main endpoint's UDP socket.
    pub socket: Socket,
    /// The program being run.
    pub process: Process,
    /// The start time.
    pub since: Mono,
    /// The key of the relay-only endpoint.
    pub front: InstanceId,
    /// The main endpoint's key, equal to `front` if there is only one endpoint.
    pub main: InstanceId,
    /// Links by their ID in the core.
    pub links: BTreeMap<LinkId, LinkIx>,
    /// Connection attempts in progress.
    pub dials: BTreeMap<DialId, Attempt>,
    /// Endpoints that the main door accepts.
    pub admitted: BTreeSet<InstanceId>,
    /// Commands awaiting a reply.
    pub waiting: BTreeMap<RequestId, PendingCommand>,
    /// Commands that were answered.
    pub answered: BTreeMap<RequestId, CommandResult>,
    /// The time from which each relay forwards packets to this run.
    pub attached: BTreeMap<RelayIx, Mono>,
    /// Since when it has known that it has no relay.
    pub(super) offline_since: Option<Mono>,
    /// How many members share its relay, as the core has last said.
    pub(super) relay_crowd: u32,
    /// When its latest message arrived.
    pub(super) heard_at: Mono,
    /// Outputs performed so far.
    pub outputs: u64,
    /// The output number at which the run crashes.
    pub crash_at: Option<u64>,
    /// Number of the next link or command.
    pub next_number: u64,
    /// Its queues, if its work takes time.
    pub(super) driver: Option<Driver>,
}

impl Run {
    /// Returns whether the run has a separate relay-only endpoint.
    pub(crate) fn two_doors(&self) -> bool {
        self.front != self.main
    }

    /// Returns the key of one of the run's endpoints.
    pub(crate) fn endpoint(&self, door: Door) -> InstanceId {
        if door == Door::Front { self.front } else { self.main }
    }

    /// Returns whether the process is still running.
    #[must_use]
    pub fn alive(&self) -> bool {
        !matches!(self.process, Process::Exited)
    }

    /// Returns the core, if this is a running agent.
    #[must_use]
    pub fn core(&self) -> Option<&Agent> {
        match &self.process {
            Process::Agent(agent) => Some(agent),
            Process::Hostile(_) | Process::Exited => None,
        }
    }

    /// Returns whether this is a running agent that no newer run has superseded.
    pub(crate) fn is_active(&self) -> bool {
        self.core().is_some_and(|core| core.superseded_by().is_none())
    }

    /// Returns whether it has been without a relay for longer than a restart explains.
    pub(super) fn has_lost_relays(&self, now: Mono) -> bool {
        self.offline_since.is_some_and(|since| now.since(since) >= CUT_OFF_AFTER)
    }

    /// Returns whether it reaches no relay and hears no peer.
    pub(super) fn is_isolated(&self, now: Mono) -> bool {
        self.has_lost_relays(now) && now.since(self.heard_at) >= CUT_OFF_AFTER
    }

    /// Returns the key of the run's store and audit log.
    pub fn home(&self) -> (AgentIx, HostIx) {
        (self.agent, self.socket.host)
    }

    /// Allocates an ID for a link or command.
    pub(crate) fn fresh_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
}
