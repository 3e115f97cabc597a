//! State shared by all commands: the home directory, the API client and the output format.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use homing_api::{ApiError, Client, Code, HOMING, HomeFlag, OPERATIONS};
use homing_home::home::Home;
use homing_home::identity_file;
use tokio::runtime::{Builder, Runtime};

use crate::args::{Command, Global};
use crate::commands::{config, role};
use crate::output::{self, Output};

/// The default wait for a peer, chosen so that a command fails in under two seconds. The daemon
/// extends it for a call that attestation delays.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_800);

/// The context in which a command runs.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) home: Home,
    /// `--home` was given.
    pub(crate) home_given: bool,
    /// `--identity` was given.
    pub(crate) identity_given: bool,
    pub(crate) out: Output,
    pub(crate) timeout: Option<Duration>,
    client: std::cell::OnceCell<Client>,
}

impl Session {
    /// Opens the session. A command that serves a node also accepts its key as a credential.
    pub(crate) fn open(global: &Global, command: &Command) -> Result<Self, ApiError> {
        let mut home = Home::locate(global.home.clone()).map_err(api_error)?;
        if let Some(file) = &global.identity {
            home = home.with_identity(std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        }
        if command.serves()
            && !home.names_identity()
            && let Some(file) = homing_os::systemd::credential("identity")
        {
            home = home.with_identity(file);
        }

        let mut session = Self {
            home,
            home_given: global.home.is_some(),
            identity_given: global.identity.is_some(),
            out: Output::new(global.format(), global.color),
            timeout: global.timeout,
            client: std::cell::OnceCell::new(),
        };
        if let Some(home) = role::implied_home(&session, command)? {
            session = session.with_home(home);
        }

        // A background daemon is always given `--home`, even if its user needs none.
        if !Home::locate(None).is_ok_and(|implied| implied.dir() == session.home.dir()) {
            HomeFlag::install(session.home.dir());
        }
        Ok(session)
    }

    /// Ends a command that has succeeded by printing its result, as [`Output::result`] does.
    pub(crate) fn finish<T: serde::Serialize>(
        &self,
        value: &T,
        names: impl FnOnce() -> Vec<String>,
        text: impl FnOnce() -> String,
    ) -> Result<u8, ApiError> {
        self.out.result(value, names, text);
        Ok(0)
    }

    /// Returns whether `--home` or `HOMING_HOME` selects the home directory.
    pub(crate) fn names_home(&self) -> bool {
        self.home_given || std::env::var_os("HOMING_HOME").is_some_and(|dir| !dir.is_empty())
    }

    /// Returns a copy of this session for another home directory.
    pub(crate) fn with_home(&self, home: Home) -> Self {
        Self {
            home,
            home_given: true,
            identity_given: self.identity_given,
            out: self.out,
            timeout: self.timeout,
            client: std::cell::OnceCell::new(),
        }
    }

    /// Returns the API client, whether or not the daemon is running.
    pub(crate) fn client(&self) -> Result<&Client, ApiError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let socket = self.home.socket().map_err(api_error)?;
        Ok(self.client.get_or_init(|| Client::new(socket).await_evidence(self.timeout.is_none())))
    }

    /// Locates the key file from the flag or variable, then the running daemon, then the settings.
    pub(crate) async fn identity_file(&self) -> Result<PathBuf, ApiError> {
        if self.home.names_identity() {
            return Ok(self.home.identity());
        }
        if self.home.holder().is_some()
            && let Ok(info) = self.client()?.info().await
        {
            return Ok(info.identity_file.into());
        }
        let configured = config::layers(self)?.identity();
        Ok(configured.map_or_else(|| self.home.identity(), |file| self.home.dir().join(file)))
    }

    /// Fails if `--identity` or `HOMING_IDENTITY` differs from the running daemon's key.
    pub(crate) async fn check_identity(&self) -> Result<(), ApiError> {
        if !self.home.names_identity() || self.home.holder().is_none() {
            return Ok(());
        }
        let Ok(info) = self.client()?.info().await else { return Ok(()) };
        let file = self.home.identity();
        if file == Path::new(&info.identity_file)
            || identity_file::load(&file).map_err(api_error)?.node_id() == info.node_id
        {
            return Ok(());
        }
        Err(ApiError::new(Code::AlreadyExists, "the daemon is running with a different key")
            .why(format!("its identity is {}", info.identity_file))
            .hint("omit --identity and HOMING_IDENTITY, or select the other agent with --home"))
    }

    /// Returns how long to wait for a peer: `--timeout`, or just under two seconds.
    pub(crate) fn answer_timeout(&self) -> Duration {
        self.timeout.unwrap_or(ANSWER_TIMEOUT)
    }

    /// Prints the error and returns its exit code.
    pub(crate) fn fail(&self, error: &ApiError) -> ExitCode {
        let clearer = outdated_daemon(error).or_else(|| role::running_instead(self, error));
        output::fail(clearer.as_ref().unwrap_or(error), self.out.format)
    }

    /// Prints a note if the daemon's version differs from this program's.
    pub(crate) async fn note_version_skew(&self) {
        let here = env!("CARGO_PKG_VERSION");
        let differs = |version: &&str| *version != here;
        let Some(used) = self.client.get() else { return };
        if used.daemon_version().filter(differs).is_none() {
            return;
        }
        // The command may have stopped or replaced the daemon, and a client keeps the first version.
        let fresh = Client::new(used.socket());
        _ = tokio::time::timeout(ANSWER_TIMEOUT, fresh.info()).await;
        if let Some(there) = fresh.daemon_version().filter(differs) {
            output::inform(&format!(
                "note: the daemon is version {there}, but this program is {here}; to update it: {HOMING} restart"
            ));
        }
    }
}

/// Rewords a daemon's refusal of an operation or parameter that this program knows. That happens
/// between an update and the restart. The code stays, because scripts may test for it.
pub(crate) fn outdated_daemon(error: &ApiError) -> Option<ApiError> {
    let lacking = OPERATIONS.iter().find_map(|known| {
        let operation = format!("{} {}", known.method, known.path);
        if error.message == format!("unknown operation {operation}") {
            return Some(format!("the operation {operation}"));
        }
        let name = error.message.strip_prefix(&format!("{operation} has no query parameter "))?;
        let is_known =
            known.query.iter().any(|it| it.trim_matches(['[', ']']) == name.trim_matches('"'));
        is_known.then(|| format!("the parameter {name} of {operation}"))
    })?;
    let reworded = ApiError::new(error.code, "the running daemon is too old for this command");
    Some(reworded.why(format!("it lacks {lacking}")).hint(format!("{HOMING} restart")))
}

/// Builds a single-threaded runtime for a client, or a multi-threaded one for a node.
pub(crate) fn runtime(serves: bool) -> Result<Runtime, ApiError> {
    let for_client = || Builder::new_current_thread().enable_all().build();
    let for_node = || homing_memory::releasing_runtime(homing_os::task::runtime());
    let runtime = if serves { for_node() } else { for_client() };
    runtime
        .map_err(|e| ApiError::new(Code::Internal, format!("cannot start the async runtime: {e}")))
}

/// Reads standard input up to its end or `bytes_max`.
pub(crate) fn read_stdin(bytes_max: u64) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    std::io::stdin().take(bytes_max).read_to_end(&mut bytes).map_err(unreadable_stdin)?;
    Ok(bytes)
}

/// Describes a failure to read or decode standard input.
pub(crate) fn unreadable_stdin(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Usage, "cannot read standard input").why(error.to_string())
}

/// Describes a stream of events that ended before the command did.
pub(crate) fn daemon_stopped() -> ApiError {
    ApiError::new(Code::DaemonNotRunning, "the daemon stopped").hint(format!("{HOMING} up"))
}

/// Converts an error from the node crate into a user-facing error.
pub(crate) fn api_error<E>(error: E) -> ApiError
where
    ApiError: for<'e> From<&'e E>,
{
    ApiError::from(&error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operation_of_this_version_calls_for_a_restart() {
        let hint = |text: &str| outdated_daemon(&ApiError::new(Code::Usage, text))?.hint;
        assert!(hint(r#"GET /v1/calls has no query parameter "failed""#).is_some());
        assert!(hint(r#"GET /v1/calls has no query parameter "colour""#).is_none());
        assert_eq!(hint("unknown operation POST /v1/tools").as_deref(), Some("homing restart"));
        assert_eq!(hint("unknown operation POST /v1/tolls"), None);
    }
}
