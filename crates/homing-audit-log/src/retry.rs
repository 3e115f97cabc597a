//! Retries writes until a full, busy or read-only disk accepts them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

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
            let is_last = self.0.0.lock().closing;
            let result = write();
            let mut state = self.0.0.lock();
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
            self.0.1.wait_while_for(&mut state, |state| !state.closing, RETRY_DELAY);
        }
    }

    /// Returns the error that is currently being retried.
    pub(crate) fn error(&self) -> Option<String> {
        self.0.0.lock().error.clone()
    }

    /// Limits the current write and all later ones to one more attempt.
    pub(crate) fn close(&self) {
        self.0.0.lock().closing = true;
        self.0.1.notify_all();
    }
}
