//! The service's side of systemd's protocols: `sd_notify(3)`, the watchdog and credentials.
//!
//! Each is enabled by an environment variable, so none has any effect without a service manager.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

use crate::restart::{RESTARTED, ROLLBACK};

/// The variable in which Homing's own units pass their name.
pub const UNIT_VARIABLE: &str = "HOMING_UNIT";
/// Variables that are meant for the daemon, and not for the programs that it runs.
pub const VARIABLES: [&str; 7] = [
    UNIT_VARIABLE,
    RESTARTED,
    ROLLBACK,
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "CREDENTIALS_DIRECTORY",
];
/// Keeps the status line current when the watchdog is slow or disabled.
const HEARTBEAT_MAX: Duration = Duration::from_secs(5);
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// How long a notification may wait for room in the service manager's queue.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether one of Homing's own units started this process.
#[must_use]
pub fn is_service() -> bool {
    std::env::var_os(UNIT_VARIABLE).is_some()
}

/// Returns whether that unit is a job of launchd, which has no journal and none of these protocols.
#[must_use]
pub fn is_launchd_job() -> bool {
    std::env::var(UNIT_VARIABLE).is_ok_and(|unit| unit.ends_with(".plist"))
}

/// Returns the path of a credential from `LoadCredential=`, if it was passed.
#[must_use]
pub fn credential(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os("CREDENTIALS_DIRECTORY")?).join(name);
    (path.is_absolute() && path.exists()).then_some(path)
}

/// Sends a state such as `READY=1` and a one-line status to the service manager, if there is one.
pub fn notify(state: &str, status: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let message = format!("{state}\nSTATUS={}\n", status.replace(char::is_control, " "));
    if let Err(error) = send(&socket, &message) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<usize> {
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address)
}

/// Returns the time between heartbeats, or `None` if there is no service manager.
pub fn heartbeat_interval() -> Option<Duration> {
    std::env::var_os("NOTIFY_SOCKET")?;
    let watchdog = std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok());
    let watchdog =
        watchdog.filter(|micros| *micros > 0).map_or(Duration::MAX, Duration::from_micros);
    Some((watchdog / 3).clamp(HEARTBEAT_MIN, HEARTBEAT_MAX))
}
