//! Judges paths by the traffic that they carry, and chooses between them. It does no I/O and reads
//! no clock.
//!
//! [`gauge`] says what is wrong with a path, and [`direct`] when a direct path is left and sought
//! again. [`lane`] does the same for TCP lanes, and [`uplink`] for relay connections.
//! [`agreement`] keeps both ends on the same direct path. [`headroom`] tells a slow path from a full
//! uplink, and [`nearer`] compares relays. [`reconnect`] paces the attempts at one that is lost.
//! `docs/design/paths.md` has the reasons.

pub(crate) mod agreement;
pub(crate) mod direct;
pub(crate) mod gauge;
pub(crate) mod headroom;
pub(crate) mod lane;
pub(crate) mod nearer;
mod pace;
pub(crate) mod reconnect;
pub(crate) mod uplink;

use std::time::Duration;

/// How long a peer's crowd is remembered. On a quiet link, it tells of it about once a minute.
const CROWD_MEMORY: Duration = Duration::from_secs(300);

/// Why a path was left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// Nothing was acknowledged.
    Silent,
    /// Most bytes were lost, as when only small packets pass.
    Lossy,
    /// It delivered little, although more was waiting.
    Slow,
}
