//! Runs one process per stream, connected through stdin and stdout. Its stderr is logged.
//!
//! The environment identifies the peer, as with `homing listen --exec`.

use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, LazyLock};

use homing_api::fleets::Membership;
use homing_base::Service;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{ChildStderr, Command};
use tokio::sync::Semaphore;
use tracing::{debug, info, warn};

use super::context::StreamContext;
use super::limits::{
    PROCESS_END_TIMEOUT, PROCESSES_MAX, PROCESSES_PER_PEER_MAX, STDERR_LINE_BYTES_MAX,
    STDERR_LINES_MAX,
};
use crate::child::Program;
use crate::fleet::startup::JOIN_VARIABLE;
use crate::reset::ResetCause;
use crate::shares::Shares;
use crate::streams::{LocalKind, Stream};
use crate::task;

static PROCESSES: Semaphore = Semaphore::const_new(PROCESSES_MAX);
static EXITING_PER_PEER: LazyLock<Arc<Shares>> =
    LazyLock::new(|| Shares::of(PROCESSES_PER_PEER_MAX));
static PER_PEER: LazyLock<Arc<Shares>> = LazyLock::new(|| Shares::of(PROCESSES_PER_PEER_MAX));

/// Runs the command for one stream, or resets the stream with the reason for the failure.
pub(super) async fn serve(
    argv: &[String],
    cwd: Option<&Path>,
    stream: Stream,
    context: &StreamContext,
) {
    let (Some(share), Ok(_permit)) = (PER_PEER.take(context.peer), PROCESSES.try_acquire()) else {
        let message = format!(
            "too many processes; limit: {PROCESSES_PER_PEER_MAX} per peer, {PROCESSES_MAX} in total"
        );
        return stream.refuse(ResetCause::Busy, message);
    };
    let service = &context.host.entry.name;
    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).envs(context.summary.environment(service)).stderr(Stdio::piped());
    homing_outbound::Outbound::current().variables.export(command.as_std_mut());
    for name in crate::systemd::VARIABLES {
        command.env_remove(name);
    }
    command.envs(Membership::environment(context.membership.as_ref())).env_remove(JOIN_VARIABLE);
    if let Some(cwd) = cwd {
        command.current_dir(cwd);
    }
    let mut program = match Program::spawn(&mut command) {
        Ok(program) => program,
        Err(error) => {
            let message = format!("cannot start {}: {error}", argv[0]);
            return stream.refuse(ResetCause::StartFailed, message);
        }
    };
    if let Some(stderr) = program.take_stderr() {
        task::spawn(log_lines(stderr, service.clone()));
    }
    let (stdout, stdin) = tokio::io::split(&mut program);
    let carried = stream.carry_as(LocalKind::Process, stdout, stdin).await;
    // A process that is shutting down should not block the peer's next session.
    let _share = EXITING_PER_PEER.take(context.peer).unwrap_or(share);
    let status = match carried {
        Ok(()) => program.finish(PROCESS_END_TIMEOUT).await,
        Err(_) => program.terminate().await,
    };
    debug!(peer = %context.peer.fmt_short(), ?status, "process exited");
}

async fn log_lines(stderr: ChildStderr, service: Service) {
    let mut reader = BufReader::new(stderr);
    let mut line = Vec::new();
    for _ in 0..STDERR_LINES_MAX {
        line.clear();
        let bounded = (&mut reader).take(STDERR_LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
        match bounded {
            Ok(1..) => info!(%service, "stderr: {}", String::from_utf8_lossy(&line).trim_end()),
            _ => return,
        }
    }
    warn!(%service, "further stderr output of this process is not logged");
    // Keep draining, so that the process does not block.
    drop(tokio::io::copy(&mut reader, &mut tokio::io::sink()).await);
}
