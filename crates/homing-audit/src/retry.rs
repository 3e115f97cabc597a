//! Retries writes until a full, busy or read-only disk accepts them.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The retry state of one thread, shared with the log's handle.
#[derive(Clone, Default)]
pub(crate) struct Retry(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    error: Option<String>,
    closing: bool,
}

impl Retry {
    /// Repeats `write`, which must be idempotent, until it succeeds or the log closes.
    pub(crate) fn run<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let is_last = self.state().closing;
            let result = write();
            let mut state = self.state();
            let error = result.as_ref().err().map(io::Error::to_string);
            match (&state.error, &error) {
                (None, Some(error)) => {
                    tracing::warn!(error, "cannot write the audit log; retrying")
                }
                (Some(_), None) => tracing::info!("the audit log is writable again"),
                _ => {}
            }
            state.error = error;
            if result.is_ok() || is_last {
                return result;
            }
            drop(self.0.1.wait_timeout_while(state, RETRY_DELAY, |state| !state.closing));
        }
    }

    /// Returns the error that is currently being retried.
    pub(crate) fn error(&self) -> Option<String> {
        self.state().error.clone()
    }

    /// Limits the current write and all later ones to one more attempt.
    pub(crate) fn close(&self) {
        self.state().closing = true;
        self.0.1.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
