//! Starts the processes of an exposed command within the node's limits.
//!
//! The environment identifies the peer, as with `homing listen --exec`.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use homing_api::fleets::Membership;
use homing_api::peers::PeerSummary;
use homing_api::shown;
use homing_home::config::declaration::reason;
use homing_home::config::{Layers, OfferSettings};
use homing_os::child::Program;
use homing_os::shares::{Share, Shares};
use homing_types::{NodeId, Service};
use tokio::process::Command;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::debug;

use super::environment::Environment;
use super::health::monitor::Monitor;
use super::health::process_watch::ProcessWatch;
use super::limits::PROCESS_END_TIMEOUT;

/// The node's limits on processes, which all of its exposed commands share.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    total_max: usize,
    per_peer_max: usize,
    total: Arc<Semaphore>,
    running: Arc<Shares>,
    exiting: Arc<Shares>,
}

/// An exposed command.
#[derive(Clone, Debug)]
pub(super) struct CommandLine {
    pub(super) service: Service,
    pub(super) argv: Vec<String>,
    pub(super) cwd: Option<PathBuf>,
    pub(super) environment: Environment,
    pub(super) slots: Slots,
    pub(super) monitor: Arc<Monitor>,
}

/// The peer for which a process runs.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) summary: &'a PeerSummary,
    pub(super) membership: Option<&'a Membership>,
}

impl<'a> Caller<'a> {
    /// Takes the first of the shared fleets.
    pub(super) fn of((summary, memberships): &'a (PeerSummary, Vec<Membership>)) -> Self {
        Self { summary, membership: memberships.first() }
    }

    /// Returns what a process is told of this caller, as far as that can change.
    pub(super) fn labels(&self) -> Labels {
        Labels {
            name: self.summary.name.as_ref().map(ToString::to_string),
            tags: self.membership.map_or_default(|it| it.tags.clone()),
        }
    }
}

/// A caller's name and tags.
pub(super) struct Labels {
    name: Option<String>,
    tags: Vec<String>,
}

impl Labels {
    /// Returns whether an MCP server that started with these has to make way for a new one. A caller
    /// whose name has passed to its successor may still finish its work.
    pub(super) fn are_outdated(&self, caller: Caller<'_>) -> bool {
        let now = caller.labels();
        now.tags != self.tags || (now.name.is_some() && now.name != self.name)
    }
}

/// Permission to run one process for a peer.
pub(crate) struct Slot {
    peer: NodeId,
    share: Share,
    permit: OwnedSemaphorePermit,
    exiting: Arc<Shares>,
}

/// The limit that prevents another process.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(crate) enum ProcessLimit {
    #[error("too many processes; limit: {0} per peer (the host's processes.max_per_peer)")]
    Peer(usize),
    #[error("too many processes; limit: {0} in total (the host's processes.max)")]
    Total(usize),
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start {program}: {cause}")]
pub(super) struct SpawnError {
    program: String,
    cause: std::io::Error,
}

/// A running command.
pub(super) struct Process {
    pub(super) program: Program,
    pub(super) watch: ProcessWatch,
    slot: Slot,
}

impl Slots {
    pub(super) fn new(offers: &OfferSettings) -> Self {
        let total_max = offers.processes_max;
        let per_peer_max = offers.processes_max_per_peer;
        Self {
            total_max,
            per_peer_max,
            total: Arc::new(Semaphore::new(total_max)),
            running: Shares::of(per_peer_max),
            exiting: Shares::of(per_peer_max),
        }
    }

    pub(super) fn take(&self, peer: NodeId) -> Result<Slot, ProcessLimit> {
        let share = self.running.take(peer).ok_or(ProcessLimit::Peer(self.per_peer_max))?;
        let permit = self.total.clone().try_acquire_owned();
        let permit = permit.map_err(|_| ProcessLimit::Total(self.total_max))?;
        Ok(Slot { peer, share, permit, exiting: self.exiting.clone() })
    }
}

impl Default for Slots {
    fn default() -> Self {
        Self::new(&OfferSettings::parse(&Layers::default()).expect("the defaults are valid"))
    }
}

impl CommandLine {
    pub(super) fn spawn(&self, caller: Caller<'_>, slot: Slot) -> Result<Process, SpawnError> {
        let mut command = Command::new(&self.argv[0]);
        command.args(&self.argv[1..]).stderr(Stdio::piped());
        let failed = |cause| {
            let error = SpawnError { program: shown::program(&self.argv[0]), cause };
            self.monitor.on_crash(error.to_string());
            error
        };
        let secrets = self.environment.apply(command.as_std_mut());
        let secrets = secrets.map_err(|error| failed(std::io::Error::other(reason(error))))?;
        command.envs(caller.summary.environment(&self.service));
        command.envs(Membership::environment(caller.membership));
        if let Some(cwd) = &self.cwd {
            command.current_dir(cwd);
        }
        let mut program = Program::spawn(&mut command).map_err(failed)?;
        debug!(group = ?program.group(), "process started");
        let watch = ProcessWatch::begin(&self.monitor, &mut program, secrets);
        Ok(Process { program, watch, slot })
    }
}

impl Process {
    /// Stops the process. If its input `is_complete`, it first gets time to exit by itself.
    pub(super) async fn stop(self, is_complete: bool) {
        let Slot { peer, share, permit: _permit, exiting } = self.slot;
        // A process that is shutting down should not block the peer's next session.
        let _share = exiting.take(peer).unwrap_or(share);
        debug!("waiting for the process to exit");
        let status = if is_complete {
            self.program.finish(PROCESS_END_TIMEOUT).await
        } else {
            self.program.terminate().await
        };
        debug!(peer = %peer.fmt_short(), ?status, "process exited");
        self.watch.end(status).await;
    }
}
