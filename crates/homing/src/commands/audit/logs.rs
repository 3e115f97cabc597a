//! Opens all logs of an agent, after a running daemon has fetched them and resolved the subject.

use std::time::Duration;

use homing_api::documents::AuditQuery;
use homing_api::{ApiError, Code};
use homing_audit::audit::history::gather::{open_logs, owner_in_files};
use homing_audit_log::Logs;

use crate::commands::key;
use crate::output;
use crate::session::Session;

/// How long a daemon that hangs may keep the agent's own files from being read.
const DAEMON_WAIT: Duration = Duration::from_secs(20);

/// The logs, and the prefixes that a subject stands for.
pub(super) struct Selection {
    pub(super) logs: Logs,
    subjects: Vec<String>,
    /// Why entries may be missing.
    pub(super) problems: Vec<String>,
}

impl Selection {
    /// Opens the logs of this agent or of `agent`, and warns if some may be missing.
    pub(super) async fn open(
        session: &Session,
        agent: Option<&str>,
        subject: Option<&str>,
    ) -> Result<Self, ApiError> {
        let (peer, subject) = (agent.map(str::to_owned), subject.map(str::to_owned));
        let query = AuditQuery { start: Some(u64::MAX), peer, subject, ..AuditQuery::default() };
        let asking = async { session.client()?.audit_log(&query).await };
        let answer = match agent {
            Some(_) => asking.await,
            None => tokio::time::timeout(DAEMON_WAIT, asking).await.unwrap_or_else(|_| {
                Err(ApiError::new(Code::Timeout, "the daemon does not answer"))
            }),
        };

        let mut subjects = Vec::from_iter(query.subject.clone());
        let (logs, problems) = match (answer, agent) {
            (Ok(list), _) => {
                subjects.extend(list.subjects);
                (open_logs(&session.home, list.owner)?, list.problems)
            }
            (Err(error), Some(_)) if error.code != Code::DaemonNotRunning => return Err(error),
            (Err(error), _) => {
                // The files can be read without the daemon, but nothing has fetched the logs that
                // this home lacks.
                let mut other = None;
                if let Some(agent) = agent {
                    let me = key::own(session).await?.node_id();
                    other = Some(owner_in_files(&session.home, me, agent)?).filter(|id| *id != me);
                }
                let mut logs = open_logs(&session.home, other)?;
                let mut problems = logs.gaps();
                if error.code != Code::DaemonNotRunning {
                    problems.push(error.message.clone());
                } else if other.is_some() {
                    problems.push("the daemon is not running, so only this home was read".into());
                }
                (logs, problems)
            }
        };

        warn_incomplete(&problems);
        Ok(Self { logs, subjects, problems })
    }

    /// Returns whether an entry's subject is selected.
    pub(super) fn holds(&self, subject: &str) -> bool {
        self.subjects.is_empty() || self.subjects.iter().any(|it| subject.starts_with(it.as_str()))
    }
}

/// Prints why a list may be incomplete.
pub(in crate::commands) fn warn_incomplete(problems: &[String]) {
    for problem in problems {
        output::inform(&format!("warning: the history may be incomplete: {problem}"));
    }
}
