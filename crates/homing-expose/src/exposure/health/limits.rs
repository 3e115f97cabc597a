//! Limits of trials and of the output that is kept.

use std::time::Duration;

/// A server that has not answered for this long is down until it does.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(15);
/// How much longer its trial goes on. `npx` may be downloading it.
pub(super) const LATE_ANSWER_WAIT: Duration = Duration::from_secs(105);
/// The trials that begin at once, so that a reboot does not start every server together.
pub(super) const TRIALS_MAX: usize = 4;
/// A slower trial no longer counts towards that, so that hung servers hold up no others.
pub(super) const TURN_MAX: Duration = Duration::from_secs(3);
/// The shortest pause before a trial that the owner has not asked for.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Pauses grow by the time that a server has been down divided by this, so to 13 s after a minute.
pub(super) const PAUSE_SHARE: u32 = 5;
/// The longest pause, since each trial may cost seconds of processor time.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(300);
/// A server is down once it has crashed in this many calls in a row. One may be a caller's fault.
pub(super) const FATAL_CALLS_MAX: usize = 3;
/// How long it then stays down. No trial may call a tool, so only a caller can show that it works.
pub(super) const CRASH_PAUSE: Duration = Duration::from_secs(60);
/// How long processes get to exit when they are stopped. It outlasts `SIGTERM` and `SIGKILL`.
pub(super) const STOP_MAX: Duration = Duration::from_secs(5);

/// How often a health path is asked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often it is asked after a failure.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long its answer may take.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The failures in a row after which the service is down.
pub(super) const CHECK_FAILURES_MAX: u32 = 2;

/// The lines that are kept per service. The oldest is dropped.
pub(super) const LINES_MAX: usize = 1_000;
/// The lines of one process that also go to the daemon's log.
pub(super) const LOGGED_LINES_MAX: usize = 1_000;
/// The lines that a failed trial reports.
pub(super) const REPORTED_LINES_MAX: usize = 20;
/// The part of a line that is kept.
pub(super) const LINE_BYTES_MAX: usize = 1_024;
/// The part that is read, so that a secret across the cut is still recognised.
pub(super) const READ_BYTES_MAX: usize = 16 * LINE_BYTES_MAX;
/// How long output waits for the rest of its line, and for its end after the process has exited.
pub(super) const LINE_WAIT: Duration = Duration::from_millis(500);
/// The opening braces of a line at which a response is looked for.
pub(super) const BRACES_MAX: usize = 16;
