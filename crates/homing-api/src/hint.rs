//! Spells the commands in hints, so that they act on the agent that their reader selected.
//!
//! ```text
//! format!("{HOMING} fleet join TOKEN")    for this agent: `homing --home DIR fleet join TOKEN`
//! "on that peer: homing info --ticket"    for another agent or machine: stays as it is
//! ```
//! [`HOMING`] is expanded when a text is built. The result is a plain string that nothing searches
//! again, so words from a user or a peer are never taken for a command.
//!
//! The reader of a text built during an API request is the caller, whose [`Client`](crate::Client)
//! sends its [`HomeFlag`]. For any other text, it is the user who started the process.

use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

use hyper::header::{HeaderMap, HeaderValue};

use crate::HEADER_HOME;

/// Starts a command for this agent.
pub const HOMING: Program = Program;

static OF_PROCESS: OnceLock<HomeFlag> = OnceLock::new();
tokio::task_local!(static OF_REQUEST: HomeFlag);

/// Displays as `homing`, followed by the current [`HomeFlag`].
#[derive(Clone, Copy, Debug)]
pub struct Program;

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match HomeFlag::current().0 {
            Some(home) => write!(f, "homing --home {home}"),
            None => f.write_str("homing"),
        }
    }
}

/// The value of `--home` that a reader's commands need, if any, quoted for a shell.
#[derive(Clone, Debug, Default)]
pub struct HomeFlag(Option<String>);

impl HomeFlag {
    /// Makes the commands that this process suggests name `dir`. Only the first call has an effect.
    pub fn install(dir: &Path) {
        let _ = OF_PROCESS.set(Self(Some(shell_path(dir))));
    }

    /// Returns the flag of the request that this task is answering, or else that of the process.
    #[must_use]
    pub fn current() -> Self {
        let of_request = OF_REQUEST.try_with(Self::clone).ok();
        of_request.or_else(|| OF_PROCESS.get().cloned()).unwrap_or_default()
    }

    /// Reads the flag that a caller has sent.
    #[must_use]
    pub fn of_request(headers: &HeaderMap) -> Self {
        Self(headers.get(HEADER_HOME).map(|home| String::from_utf8_lossy(home.as_bytes()).into()))
    }

    /// Applies the flag to the texts that `future` builds. Tasks that it spawns do not inherit it.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        OF_REQUEST.scope(self, future)
    }

    /// Applies the flag to the texts that `work` builds, on whichever thread it runs.
    pub fn scope_blocking<T>(self, work: impl FnOnce() -> T) -> impl FnOnce() -> T {
        move || OF_REQUEST.sync_scope(self, work)
    }

    pub(crate) fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_bytes(self.0.as_ref()?.as_bytes()).ok()
    }
}

/// Quotes a word for a POSIX shell if necessary.
#[must_use]
pub fn shell_quote(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/=@".contains(c))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Quotes a path for a POSIX shell if necessary.
#[must_use]
pub fn shell_path(path: impl AsRef<Path>) -> String {
    shell_quote(&path.as_ref().to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_this_agent_get_the_flag() {
        let header = HomeFlag(Some(shell_quote("/é's"))).to_header().unwrap();
        let flag =
            HomeFlag::of_request(&HeaderMap::from_iter([(HEADER_HOME.parse().unwrap(), header)]));
        let stranger = "{HOMING} homing up";
        let hint = || format!("ask its owner: {HOMING} send {stranger}; there: homing recv");
        assert_eq!(
            flag.scope_blocking(hint)(),
            r"ask its owner: homing --home '/é'\''s' send {HOMING} homing up; there: homing recv"
        );
        assert_eq!(hint(), "ask its owner: homing send {HOMING} homing up; there: homing recv");
    }
}
