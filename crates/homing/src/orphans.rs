//! Reaps orphaned processes when this program is process 1, as in a container.
//!
//! Waiting for any child would take exit statuses from the code that started it. But Linux tracks
//! children by thread and gives orphans to the first one, so the program runs on another thread and
//! the first waits only for its own children.

use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

const REAP_INTERVAL: Duration = Duration::from_secs(1);
/// The usual stack size of a main thread.
const STACK_BYTES: usize = 8 * 1_024 * 1_024;

/// Runs `program`, and reaps orphans in the meantime if no other process would.
pub(crate) fn reap_during(program: fn() -> ExitCode) -> ExitCode {
    if std::process::id() != 1 {
        return program();
    }
    let (sender, finished) = mpsc::channel();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    if thread.spawn(move || sender.send(program())).is_err() {
        return program();
    }
    loop {
        match finished.recv_timeout(REAP_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => reap(),
            result => return result.unwrap_or(ExitCode::FAILURE),
        }
    }
}

fn reap() {
    let flags = WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD;
    while waitpid(None, Some(flags)).is_ok_and(|status| status != WaitStatus::StillAlive) {}
}
