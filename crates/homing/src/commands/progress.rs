//! Progress on stderr: one updating line on a terminal, an occasional line elsewhere.

use std::io::IsTerminal;
use std::time::Duration;

use homing_api::words::bytes;
use tokio::time::Instant;

use crate::output;

/// The interval between lines when stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A progress line that is erased when dropped.
pub(super) struct Progress {
    /// The latest progress, such as `40% (4.0 MB of 10.0 MB)`.
    pub(super) text: Option<String>,
    logged: Instant,
    terminal: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { text: None, logged: Instant::now(), terminal: std::io::stderr().is_terminal() }
    }

    /// Works like [`Self::new`], but logs the first line without delay.
    pub(super) fn prompt() -> Self {
        let mut progress = Self::new();
        progress.logged = progress.logged.checked_sub(LOG_INTERVAL).unwrap_or(progress.logged);
        progress
    }

    pub(super) fn show(&mut self, done: u64, total: u64) {
        let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100);
        self.show_text(format!("{percent}% ({} of {})", bytes(done), bytes(total)));
    }

    pub(super) fn show_text(&mut self, text: String) {
        if self.text.as_ref() == Some(&text) {
            return;
        }
        if self.terminal {
            output::show_progress(&text);
        } else if self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            output::inform(&text);
        }
        self.text = Some(text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal && self.text.is_some() {
            output::show_progress("");
        }
    }
}

/// Waits for Ctrl-C or the timeout, and returns the matching error code.
pub(super) async fn cancelled(timeout: Option<Duration>) -> homing_api::Code {
    match tokio::time::timeout(timeout.unwrap_or(Duration::MAX), tokio::signal::ctrl_c()).await {
        Ok(_) => homing_api::Code::Interrupted,
        Err(_) => homing_api::Code::Timeout,
    }
}
