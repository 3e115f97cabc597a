//! Applies `--timeout` to every command, so that none can wait longer than the user allowed.
//!
//! A command that waits for something specific also reads [`Session::timeout`], because it can say
//! what it was waiting for. The limit here covers everything else, such as a daemon that hangs.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use homing_api::{ApiError, Code};

use super::Outcome;
use crate::output::{self, Format};
use crate::session::Session;

/// The time that a command gets to report its own, more specific error.
const GRACE: Duration = Duration::from_secs(2);
/// The same for commands that start a daemon, which return only once it holds its lock.
const GRACE_START: Duration = Duration::from_secs(6);
/// The time that a command gets to clean up before the process exits without it.
const CLEANUP_MAX: Duration = Duration::from_millis(500);

/// The commands for which `--timeout` is more than a plain deadline, with their subcommands.
const SCOPES: [(Scope, &[&str]); 5] = [
    (Scope::Refused, &["daemon run", "relay serve", "registry serve", "run"]),
    (Scope::Attempt, &["ping", "connect", "forward", "mcp connect"]),
    (Scope::Own, &["demo", "lab", "listen"]),
    (
        Scope::Command(GRACE_START),
        &["up", "borrow", "daemon start", "restart", "service", "fleet join"],
    ),
    (
        Scope::Command(GRACE),
        &[
            "a2a call",
            "api",
            "attest",
            "card get",
            "card show",
            "daemon stop",
            "dht lookup",
            "down",
            "events",
            "fetch",
            "find",
            "fleet invite",
            "fleet members",
            "handshake",
            "mcp tools",
            "recv",
            "resolve",
            "send",
            "status",
            "topic sub",
            "wait",
        ],
    ),
];

/// What `--timeout` limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The whole command, which gets this much extra time to report its own error.
    Command(Duration),
    /// Each attempt to reach a peer. An established stream lasts as long as it is used.
    Attempt,
    /// Whatever the command decides, because it has to clean up or print partial results.
    #[default]
    Own,
    /// Nothing: the command becomes a daemon or another program.
    Refused,
}

impl Scope {
    /// Returns the scope of a command such as `fleet members`.
    pub(crate) fn of(command: &str) -> Self {
        let covers = |name: &&str| format!("{command} ").starts_with(&format!("{name} "));
        let listed = SCOPES.iter().find(|(_, names)| names.iter().any(covers));
        listed.map_or(Self::Command(Duration::ZERO), |(scope, _)| *scope)
    }

    /// Runs `command` within the session's timeout.
    pub(super) async fn limit(
        self,
        session: &Session,
        command: impl Future<Output = Outcome>,
    ) -> Outcome {
        let Some(timeout) = session.timeout else { return command.await };
        match self {
            Self::Command(grace) => {
                // Zero means "do not wait", which still leaves time to ask the daemon.
                let grace = if timeout.is_zero() { grace.max(GRACE) } else { grace };
                let limit = timeout.saturating_add(grace);
                let _watchdog = watchdog(limit, expired(timeout), session.out.format);
                tokio::time::timeout(limit, command).await.map_err(|_| expired(timeout))?
            }
            Self::Attempt => {
                // The daemon times the attempts, so it has to be responsive.
                let limit = timeout.saturating_add(GRACE);
                if tokio::time::timeout(limit, session.client()?.info()).await.is_err() {
                    return Err(expired(timeout).why("the daemon is not responding"));
                }
                command.await
            }
            Self::Own | Self::Refused => command.await,
        }
    }
}

/// Describes a command that was still running after `timeout`.
pub(super) fn expired(timeout: Duration) -> ApiError {
    ApiError::new(Code::Timeout, format!("gave up after {timeout:?}"))
        .why("the command had not finished; a change that it requested may still take effect")
        .hint("use a longer --timeout, or omit it")
}

/// Ends the process unless the result is dropped in time. A timer cannot interrupt a command that
/// is blocked on standard input or busy with a large file.
fn watchdog(limit: Duration, error: ApiError, format: Format) -> mpsc::Sender<()> {
    let (running, finished) = mpsc::channel();
    std::thread::spawn(move || {
        let waited = finished.recv_timeout(limit.saturating_add(CLEANUP_MAX));
        if waited == Err(RecvTimeoutError::Timeout) {
            let _ = output::fail(&error, format);
            std::process::exit(error.exit.into());
        }
    });
    running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_command_exists() {
        let root = crate::help::command();
        for name in SCOPES.iter().flat_map(|(_, names)| names.iter()) {
            let found = name.split(' ').try_fold(&root, |at, word| at.find_subcommand(word));
            assert!(found.is_some(), "{name}");
        }
    }
}
